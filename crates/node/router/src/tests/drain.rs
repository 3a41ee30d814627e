//! Tests for the count of open requests that delays a task's stop signal.

use super::*;

fn read_head(stream: &TcpStream) {
    assert!(BufReader::new(stream).lines().any(|line| line.expect("a line").is_empty()));
}

#[test]
fn requests_from_any_node_delay_a_stop_but_idle_and_upgraded_connections_do_not() {
    let (local, remote, relay) = (Router::start(), Router::start(), IpAddr::from([127, 0, 0, 29]));
    let socket = TcpListener::bind((relay, RELAY_PORT)).expect("the relay's port");
    local.workers.listen(EntryPoint::Relay, socket).expect("it listens");
    let backend = TcpListener::bind((ONE, 0)).expect("a port");
    let web = service("web", backend.local_addr().expect("an address").port(), &[("n1", ONE)]);
    let mut open = Vec::new();
    for (router, node) in [(&local, "n1"), (&remote, "n2")] {
        let others = [(id(NodeId::parse, "n1"), relay)].into();
        let place = Some(NodeConfig { node: id(NodeId::parse, node), others, ..NodeConfig::default() });
        router.shared.follow(Update { place, services: vec![web.clone()], ..Update::default() });
        for (headers, response) in [
            ("", "200 OK\r\nContent-Length: 1"),
            (
                "Connection: upgrade\r\nUpgrade: echo\r\n",
                "101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo",
            ),
            ("", "200 OK\r\nContent-Length: 0"),
        ] {
            let mut client = TcpStream::connect(router.plain).expect("it accepts");
            write!(client, "GET / HTTP/1.1\r\nHost: web.example\r\n{headers}\r\n").expect("it is sent");
            let (mut server, _) = backend.accept().expect("a connection");
            read_head(&server);
            server.write_all(format!("HTTP/1.1 {response}\r\n\r\n").as_bytes()).expect("it is sent");
            read_head(&client);
            open.push((client, server.try_clone().expect("a copy")));
            // Like any server, close the connection once the peer has.
            std::thread::spawn(move || {
                server.read_to_end(&mut Vec::new()).and_then(|_| server.shutdown(std::net::Shutdown::Both))
            });
        }
    }
    let await_count = |wanted| {
        let (begun, count) = (Instant::now(), || local.shared.open_requests.count(&web.tasks[0].id));
        while count() != wanted {
            assert!(begun.elapsed() < Duration::from_secs(20), "{} open requests, not {wanted}", count());
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    for router in [&local, &remote] {
        router.follow(vec![HttpIngressService { tasks: Vec::new(), ..web.clone() }]);
    }
    await_count(2);
    for (unfinished, left) in [(0, 1), (3, 0)] {
        open[unfinished].1.write_all(b"x").expect("the body is sent");
        await_count(left);
    }
}
