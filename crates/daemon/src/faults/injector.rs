//! The life of one injector. A note says what it was told, from before its start until nothing of it is left.

use super::injections::note;
use crate::daemon::Daemon;
use crate::executor::LABEL_TASK_ID;
use gantry_engine::{ContainerView, Event};
use gantry_injector::{Container, Order, Process, Word};
use gantry_model::fault::{Effect, Happening, Injection, Policy};
use gantry_model::subnet::Subnet;
use std::fs;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// A container's injection ends if the leader has not repeated it for so long. That of a node may be the reason for the silence.
const LEASE: Duration = Duration::from_secs(15);
/// How long an injector may take to end. One that shares the cgroup of a paused container can't.
const PATIENCE: Duration = Duration::from_secs(8);

/// What the daemon wants of an injector.
#[derive(Debug, Clone)]
enum Wish {
    /// To go on, with these peers.
    Hold(Option<Vec<Subnet>>),
    /// To end, for this reason.
    End(&'static str),
}

/// The way to an injector.
#[derive(Debug, Clone)]
pub struct Handle {
    wish: watch::Sender<Wish>,
    ended: CancellationToken,
}

impl Handle {
    /// Renews its lease, unless it was told to end.
    pub fn renew(&self, peers: Option<Vec<Subnet>>) {
        self.wish(Wish::Hold(peers));
    }

    /// Ends it, and waits until nothing of it is left.
    pub async fn end(&self, why: &'static str) {
        self.wish(Wish::End(why));
        self.ended.cancelled().await;
    }

    fn wish(&self, new: Wish) {
        self.wish.send_modify(|wish| {
            if matches!(wish, Wish::Hold(_)) {
                *wish = new;
            }
        });
    }

    /// Whether nothing of it is left.
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }
}

/// Starts an injector. What becomes of it goes into the record.
pub fn start(daemon: Arc<Daemon>, injection: Injection) -> Handle {
    let (wish, wishes) = watch::channel(Wish::Hold(injection.peers.clone()));
    let ended = CancellationToken::new();
    let guard = ended.clone().drop_guard();
    gantry_task::spawn(async move {
        let word = inject(&daemon, &injection, wishes).await.unwrap_or_else(Word::Failed);
        tell(&daemon, &injection, word);
        drop(guard);
    });
    Handle { wish, ended }
}

/// Returns the last word.
async fn inject(
    daemon: &Daemon,
    injection: &Injection,
    wishes: watch::Receiver<Wish>,
) -> Result<Word, String> {
    let order = order(daemon, injection)?;
    let folder = &daemon.injections.notes;
    let path = folder.join(crate::telemetry::message::random::<8>());
    let text = serde_json::to_vec(&(injection, &order)).unwrap_or_default();
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(&path, text));
    written.map_err(|error| format!("write {}: {error}", path.display()))?;
    let word = match hold(daemon, injection, order.clone(), wishes).await {
        Ok(Some(word)) => word,
        Ok(None) if is_gone(&order) => Word::Ended("the container has ended".to_owned()),
        Ok(None) if injection.settings.0.contains_key("memory") => {
            Word::Ended("its injector was killed, as happens when memory runs out".to_owned())
        }
        Ok(None) => undo(order, "its injector was killed").await,
        Err(error) => Word::Failed(format!("start an injector: {error}")),
    };
    remove(&path);
    Ok(word)
}

fn is_gone(order: &Order) -> bool {
    order
        .container
        .as_ref()
        .is_some_and(|Container { process, .. }| Process::with_pid(process.pid) != Some(*process))
}

fn order(daemon: &Daemon, injection: &Injection) -> Result<Order, String> {
    let effect = Policy::of(&injection.settings).map_err(|error| format!("read the fault: {error}"))?.effect;
    let containers = &daemon.engine.containers;
    let container = |id: &String| {
        let view = containers.get(id).map_err(|error| error.to_string())?;
        if matches!(effect, Effect::DiskSlow { .. }) && has_disk_limits(&view) {
            return Err("the container has limits of its own for disks".to_owned());
        }
        let process = Process::with_pid(view.state.pid).ok_or("the container does not run")?;
        Ok(Container { process, cgroup: containers.cgroup(id).map_err(|error| error.to_string())? })
    };
    let container = injection.victim.container.as_ref().map(container).transpose()?;
    let dying = if effect == Effect::NodeDown { containers.list() } else { Vec::new() };
    let tasks = dying.iter().filter(|view| view.spec.program.labels.contains_key(LABEL_TASK_ID));
    Ok(Order {
        settings: injection.settings.clone(),
        lease: container.is_some().then_some(LEASE),
        container,
        peers: injection.peers.clone(),
        tasks: tasks.filter_map(|view| Process::with_pid(view.state.pid)).collect(),
        lasts: injection.ends_at.duration_since(daemon.injections.now()).try_into().unwrap_or_default(),
        // People choose low handles, and the kernel those from 0x8000 on.
        handle: 0x4000 | getrandom::u32().unwrap_or_default() as u16 >> 2,
        undo: false,
    })
}

fn has_disk_limits(view: &ContainerView) -> bool {
    let own = &view.spec.resources;
    let all = [
        &own.blkio_device_read_bps,
        &own.blkio_device_write_bps,
        &own.blkio_device_read_iops,
        &own.blkio_device_write_iops,
    ];
    all.iter().any(|limits| !limits.is_empty())
        || view.spec.class.as_ref().is_some_and(|class| class.disk_rate + class.disk_iops > 0)
}

/// Runs an injector to its end. Returns its last word, if it has said one.
async fn hold(
    daemon: &Daemon,
    injection: &Injection,
    mut order: Order,
    mut wishes: watch::Receiver<Wish>,
) -> io::Result<Option<Word>> {
    let mut injector = Injector::start(&order).await?;
    let end = Instant::now() + order.lasts;
    let (mut deadline, mut why) = (end + PATIENCE, None);
    let last = loop {
        tokio::select! {
            word = timeout_at(deadline, next_word(&mut injector.words)) => match word.ok().flatten() {
                Some(word @ Word::Began(_)) => tell(daemon, injection, word),
                last => break last,
            },
            Ok(()) = wishes.changed(), if injector.child.stdin.is_some() => {
                let wish = wishes.borrow_and_update().clone();
                match wish {
                    Wish::Hold(peers) => {
                        order.peers = peers;
                        injector.send(&order).await;
                    }
                    Wish::End(reason) => {
                        let is_due = Instant::now() + Duration::from_millis(500) > end;
                        why = Some(if is_due { "its time is over" } else { reason });
                        (deadline, injector.child.stdin) = (Instant::now() + PATIENCE, None);
                    }
                }
            }
        }
    };
    injector.finish().await;
    Ok(match (last, why) {
        (Some(Word::Ended(_)), Some(why)) => Some(Word::Ended(why.to_owned())),
        (last, _) => last,
    })
}

/// Removes what an injector may have left.
async fn undo(order: Order, why: &str) -> Word {
    let word = async {
        let mut injector =
            Injector::start(&Order { undo: true, ..order }).await.map_err(|error| error.to_string())?;
        let word = timeout(PATIENCE, next_word(&mut injector.words)).await;
        injector.finish().await;
        word.ok().flatten().ok_or("no answer".to_owned())
    };
    match word.await {
        Err(error) | Ok(Word::Failed(error)) => {
            Word::Failed(format!("{why}; remove what it has left: {error}"))
        }
        Ok(_) => Word::Ended(why.to_owned()),
    }
}

/// Undoes the injections of an earlier daemon. Their injectors have done so, unless they died with it.
pub async fn recover(daemon: &Daemon) {
    for file in fs::read_dir(&daemon.injections.notes).into_iter().flatten().flatten() {
        // A note that is not whole had no injector.
        let noted = fs::read(file.path())
            .ok()
            .and_then(|text| serde_json::from_slice::<(Injection, Order)>(&text).ok());
        if let Some((injection, order)) = noted {
            tell(daemon, &injection, undo(order, "the daemon died before this start").await);
        }
        remove(&file.path());
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error, "remove the note of an injector");
    }
}

/// Tells the record, the log and the events.
fn tell(daemon: &Daemon, injection: &Injection, word: Word) {
    let victim = injection.victim.name.clone();
    let (action, detail, what) = match word {
        Word::Sent => return,
        Word::Began(means) => {
            let effect =
                Policy::of(&injection.settings).map(|policy| policy.effect.to_string()).unwrap_or_default();
            let detail = if means.is_empty() { effect } else { format!("{effect}, by {means}") };
            ("inject", detail.clone(), Happening::Began { round: injection.round, victim, detail })
        }
        Word::Ended(detail) => ("release", detail.clone(), Happening::Ended { victim, detail }),
        Word::Failed(detail) => ("fail", detail.clone(), Happening::Failed { victim, detail }),
    };
    tracing::info!(
        fault = injection.name,
        victim = injection.victim.name,
        action,
        detail,
        "a fault on purpose"
    );
    let event = Event::local("fault", action, injection.fault.as_str()).with("name", &injection.name);
    daemon.engine.publish(event.with("victim", &injection.victim.name).with("detail", detail));
    note(daemon, &injection.fault, what);
}

/// A running `gantry injector`.
struct Injector {
    child: Child,
    words: Lines<BufReader<ChildStdout>>,
}

impl Injector {
    async fn start(order: &Order) -> io::Result<Self> {
        // This path works after an upgrade has replaced the file, too.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("gantry").arg("injector").env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let words = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
        let mut this = Self { child, words };
        this.send(order).await;
        Ok(this)
    }

    /// An injector that does not read has ended, or its lease will.
    async fn send(&mut self, order: &Order) {
        let line = serde_json::to_string(order).unwrap_or_default() + "\n";
        let Some(input) = &mut self.child.stdin else { return };
        if !matches!(timeout(PATIENCE, input.write_all(line.as_bytes())).await, Ok(Ok(()))) {
            self.child.stdin = None;
        }
    }

    /// The kernel removes most effects when the process ends. After its last word it has nothing more to do.
    async fn finish(mut self) {
        let _ = timeout(PATIENCE, self.child.kill()).await;
    }
}

async fn next_word(words: &mut Lines<BufReader<ChildStdout>>) -> Option<Word> {
    serde_json::from_str(&words.next_line().await.ok()??).ok()
}
