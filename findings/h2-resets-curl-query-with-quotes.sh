#!/usr/bin/env bash
# h2 0.4.20 with http 1.5.0 resets a request whose query contains `"`, before the application sees it. The same character is accepted
# in the path, and `{` and `}` are accepted in both. curl sends such URLs unchanged, so a typical Prometheus query never reaches a
# server built on h2. The server's `accept` reports nothing.
#
# Output on 2027-01-01, with Debian 12's curl 7.88.1 (exit code 92 is an HTTP/2 stream error):
#   /up{job="api"}: 0; /?query=up{job}: 0; /?query=up{job="api"}: 92
set -euo pipefail
directory=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$directory"' EXIT
cd "$directory"
export CARGO_TARGET_DIR=$directory/target
cargo init --quiet --vcs none --name server
cargo add --quiet h2@=0.4.20 http@=1.5.0
cargo add --quiet tokio@=1.54.1 --features rt,net
cat >src/main.rs <<'RUST'
fn main() -> Result<(), Box<dyn std::error::Error>> {
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        println!("{}", listener.local_addr()?);
        loop {
            let mut connection = h2::server::handshake(listener.accept().await?.0).await?;
            while let Some(Ok((_, mut sender))) = connection.accept().await {
                sender.send_response(http::Response::new(()), true)?;
            }
        }
    })
}
RUST
cargo build --quiet
exec 3< <(exec target/debug/server)
server=$!
read -r address <&3
for target in '/up{job="api"}' '/?query=up{job}' '/?query=up{job="api"}'; do
    code=0
    curl -sg --noproxy '*' --max-time 20 --http2-prior-knowledge "http://$address$target" || code=$?
    seen="${seen:+$seen; }$target: $code"
done
echo "$seen"
[ "$seen" = '/up{job="api"}: 0; /?query=up{job}: 0; /?query=up{job="api"}: 92' ]
