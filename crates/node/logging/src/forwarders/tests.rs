//! Queue lifecycle tests with local sockets as receivers.

use super::*;
use crate::forwarder::Report;
use crate::settings::tests::origin;
use gantry_runtime::monitor::queue::{Kind, Queue};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use tokio::sync::mpsc;

struct Fixture {
    dir: tempfile::TempDir,
    forwarders: Forwarders,
    reports: mpsc::UnboundedReceiver<Report>,
}

impl Fixture {
    fn new(retention: Duration) -> Fixture {
        let (dir, (sender, reports)) = (tempfile::tempdir().unwrap(), mpsc::unbounded_channel());
        let listener: Listener = Arc::new(move |_, report| drop(sender.send(report)));
        let forwarders = Forwarders {
            retention,
            ..Forwarders::new(dir.path().join("queues"), Plugins::default(), listener)
        };
        Fixture { dir, forwarders, reports }
    }

    fn listen(&self) -> UnixListener {
        UnixListener::bind(self.dir.path().join("socket")).unwrap()
    }

    /// Simulates a container that writes `lines`.
    async fn run(&self, driver: &str, options: &str, lines: &[&str]) {
        self.run_as("first", driver, options, lines).await;
    }

    async fn run_as(&self, id: &str, driver: &str, options: &str, lines: &[&str]) {
        let options = format!("{driver}-address=unix://{}/socket {options}", self.dir.path().display());
        let origin = Origin { id: id.to_owned(), ..origin(driver, &options) };
        let mut queue = Queue::open(self.forwarders.begin(origin.clone()).await.unwrap());
        lines.iter().for_each(|line| queue.push(Kind::Stdout, jiff::Timestamp::now(), line.as_bytes()));
        queue.finish();
        self.forwarders.end(&origin.id);
    }

    async fn report(&mut self) -> Report {
        tokio::time::timeout(Duration::from_secs(20), self.reports.recv()).await.unwrap().unwrap()
    }

    async fn await_no_queue(&self) {
        self.forwarders.tasks.close();
        tokio::time::timeout(Duration::from_secs(20), self.forwarders.tasks.wait()).await.unwrap();
        assert_eq!(fs::read_dir(&self.forwarders.dir).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn lines_that_a_receiver_has_not_read_at_its_end_are_sent_again_before_those_of_the_next_run() {
    let mut bench = Fixture::new(QUEUE_RETENTION);
    let listener = bench.listen();
    bench.run("syslog", "", &["one\n"]).await;
    let (deaf, _) = listener.accept().await.unwrap();
    deaf.readable().await.unwrap();
    bench.run("syslog", "", &["two\n"]).await;
    drop(deaf);
    assert!(
        matches!(bench.report().await, Report::Failed(reason) if reason.starts_with("failed to send to log receiver /"))
    );
    let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
    for wanted in [": one", ": two"] {
        assert!(lines.next_line().await.unwrap().unwrap().ends_with(wanted));
    }
    assert_eq!(bench.report().await, Report::Resumed);
    bench.await_no_queue().await;
}

#[tokio::test]
async fn a_receiver_that_confirms_something_else_has_failed() {
    let mut bench = Fixture::new(QUEUE_RETENTION);
    let listener = bench.listen();
    bench.run("fluentd", "fluentd-request-ack=true", &["one\n"]).await;
    let (mut liar, _) = listener.accept().await.unwrap();
    liar.read_u8().await.unwrap();
    liar.write_all(&[b'x'; 1000]).await.unwrap();
    assert!(
        matches!(bench.report().await, Report::Failed(reason) if reason.contains("unexpected acknowledgment"))
    );
}

#[tokio::test]
async fn the_lines_of_an_ended_container_are_given_up_at_last_and_counted() {
    let mut bench = Fixture::new(Duration::from_millis(300));
    bench.run("syslog", "", &["one\n", "two\n", "three\n"]).await;
    assert!(matches!(bench.report().await, Report::Failed(reason) if reason.contains("No such file")));
    assert_eq!(bench.report().await, Report::Dropped(3));
    bench.await_no_queue().await;
}

#[tokio::test]
async fn the_oldest_queue_of_an_ended_container_makes_room_for_newer_ones() {
    let mut bench = Fixture::new(QUEUE_RETENTION);
    bench.forwarders.capacity = 1;
    bench.run_as("old", "syslog", "", &["one\n", "two\n"]).await;
    assert!(matches!(bench.report().await, Report::Failed(_)));
    bench.run_as("new", "syslog", "", &["three\n"]).await;
    let reports = [bench.report().await, bench.report().await];
    assert!(reports.contains(&Report::Dropped(2)), "{reports:?}");
    let listener = bench.listen();
    let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
    assert!(lines.next_line().await.unwrap().unwrap().ends_with(": three"));
    assert_eq!(bench.report().await, Report::Resumed);
    bench.await_no_queue().await;
}

#[tokio::test]
async fn a_later_daemon_does_not_begin_the_timeout_again() {
    let bench = Fixture::new(QUEUE_RETENTION);
    bench.run("syslog", "", &["one\n"]).await;
    let note = fs::File::open(bench.forwarders.dir.join("first").join(ENDED_MARKER)).unwrap();
    note.set_modified(std::time::SystemTime::now() - QUEUE_RETENTION).unwrap();
    assert!(bench.forwarders.record_end("first").deadline <= Instant::now() + MIN_RETENTION_AFTER_RESTART);
}
