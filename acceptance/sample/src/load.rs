//! Load generation for benchmarks: a discard server, and clients that measure throughput and connection rate.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// Reads and discards all input. Closes a connection when the client does.
pub fn sink(port: u16) -> Result<(), String> {
    let listener =
        TcpListener::bind(("0.0.0.0", port)).map_err(|e| format!("listen on tcp port {port}: {e}"))?;
    for mut stream in listener.incoming().flatten() {
        // The connection-rate client sends one byte and waits for EOF. The server closes first and takes the
        // TIME_WAIT state, so the client does not run out of ports. These connections are handled inline
        // because spawning a thread would dominate the measurement.
        let mut first = [0u8; 4096];
        match stream.read(&mut first) {
            Ok(0 | 1) | Err(_) => {}
            Ok(_) => drop(std::thread::spawn(move || discard(stream))),
        }
    }
    Ok(())
}

fn discard(mut stream: TcpStream) {
    let mut buffer = [0u8; 64 * 1024];
    while stream.read(&mut buffer).is_ok_and(|count| count > 0) {}
}

/// Sends data over one connection for `seconds` and prints the throughput in Gbit/s.
pub fn send_bulk(target: &str, seconds: u64) -> Result<(), String> {
    let fail = |e: std::io::Error| format!("{target}: {e}");
    let mut stream = TcpStream::connect(target).map_err(fail)?;
    let buffer = vec![0u8; 256 * 1024];
    let start = Instant::now();
    let mut sent = 0usize;
    while start.elapsed() < Duration::from_secs(seconds) {
        sent += stream.write(&buffer).map_err(fail)?;
    }
    println!("{:.3}", sent as f64 * 8.0 / 1e9 / start.elapsed().as_secs_f64());
    Ok(())
}

/// Connects, sends one byte and waits for EOF, `count` times in a row. Prints connections per second.
pub fn connects(target: &str, count: u64) -> Result<(), String> {
    let fail = |e: std::io::Error| format!("{target}: {e}");
    let start = Instant::now();
    for _ in 0..count {
        let mut stream = TcpStream::connect(target).map_err(fail)?;
        stream.write_all(b"x").map_err(fail)?;
        let mut end = [0u8; 1];
        // Both EOF and a reset prove that the connection was established and used.
        let _ = stream.read(&mut end);
    }
    println!("{:.1}", count as f64 / start.elapsed().as_secs_f64());
    Ok(())
}
