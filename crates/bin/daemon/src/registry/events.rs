//! Publishes the built-in registry's activity as `repository` events.

use gantry_engine::{Engine, Event};
use gantry_registry::{Registry, RegistryEvent};
use std::sync::Arc;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

/// Forwards registry events to the engine until `stop` is canceled.
pub(crate) async fn forward_events(registry: Arc<Registry>, engine: Engine, stop: CancellationToken) {
    let mut news = registry.subscribe();
    while let Some(next) = stop.run_until_cancelled(news.recv()).await {
        match next {
            Ok(news) => engine.publish(event(news)),
            Err(RecvError::Lagged(lost)) => tracing::warn!(lost, "dropped registry events"),
            Err(RecvError::Closed) => return,
        }
    }
}

fn event(news: RegistryEvent) -> Event {
    let named = |action: &str, name: String| Event::local("repository", action, &name).with("name", name);
    match news {
        RegistryEvent::Pushed(name) => named("push", name),
        RegistryEvent::Deleted(name) => named("delete", name),
        RegistryEvent::Collected(bytes) => {
            Event::local("repository", "prune", "").with("reclaimed", bytes.to_string())
        }
    }
}
