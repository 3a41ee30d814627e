//! Tests pulling base images from a registry and pushing built images to it. Requires root.

use crate::harness::on_lab;
use gantry_images::{Progress, ProgressSink, Registries};
use gantry_model::build::Event;
use gantry_model::reference::Reference;
use gantry_registry::Registry;
use std::process::Command;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

struct NullSink;

impl ProgressSink for NullSink {
    fn report(&self, _: Progress) {}
}

#[test]
fn a_built_image_goes_to_a_registry_and_comes_back_as_a_base() {
    on_lab(|lab| async move {
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        let registry = Registry::open(lab.node.path().join("registry")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name: Reference = format!("{}/app:1", listener.local_addr().unwrap()).parse().unwrap();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let serving =
            tokio::spawn(async move { registry.serve(listener, Default::default(), stopped).await });
        let client = lab.client("registry");
        let first = lab.build(&client, "FROM BASE\nRUN echo made >/made\nENV X=kept\n").await;
        let (built, images, names) = (first.built().clone(), Arc::clone(&lab.node.images), [name.clone()]);
        let put = move || images.put_built(&built.config, &built.layers, &names, &Default::default());
        tokio::task::spawn_blocking(put).await.unwrap().unwrap();
        let images = &lab.node.images;
        images.push(&name, None, None, &Arc::new(Registries::default()), Arc::new(NullSink)).await.unwrap();
        images.remove(&name.to_string(), true, &|_| Vec::new()).unwrap();
        assert!(images.resolve(&name.to_string()).is_err());
        let second = lab.build(&client, &format!("FROM {name}\nRUN cat /made; echo $X\n")).await;
        second.built();
        assert_eq!(second.output(), "made\nkept\n");
        assert!(second.events.iter().any(|event| matches!(event, Event::Transfer(_))));
        let missing = lab.build(&client, &format!("FROM {}/none\n", name.domain())).await;
        assert!(missing.error().contains("none"), "{}", missing.error());
        stop.cancel();
        serving.await.unwrap().unwrap();
    });
}
