//! `gantry login --cluster --provider NAME`: a browser logs in at a provider, and comes back to a port of this machine (RFC 8252).
//!
//! A browser on another machine finds nothing at that port. Its user then pastes the address at which it has ended.

use super::login::{check_host, keep};
use crate::command::dashboard;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_endpoints::auth::{BeginLogin, FinishLogin, LoginCallback, ProviderLogin};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// The usual port. Some providers allow only one.
const PORT: u16 = 9322;
/// How long the managers wait for the end of a log-in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The longest head of a browser's request. It has the cookies of all programs on this machine.
const MAX_HEAD_SIZE: u64 = 64 << 10;

/// The parameters with which a browser has come back.
type Parameters = BTreeMap<String, String>;

/// Logs in at a provider.
pub async fn log_in(provider: &str, context: &Context) -> Result<()> {
    check_host(context)?;
    let listener = match TcpListener::bind(("127.0.0.1", PORT)).await {
        Err(_) => TcpListener::bind(("127.0.0.1", 0)).await,
        usual => usual,
    };
    let listener = listener.map_err(Error::io("listen for the browser"))?;
    let own = listener.local_addr().map_err(Error::io("look at the own port"))?;
    let body = ProviderLogin { provider: provider.to_owned(), redirect: format!("http://{own}/callback") };
    let begun = context.client.call(BeginLogin { body }).await?;
    let (url, state) = (begun.url.as_str(), begun.state.as_str());
    println!("Log in at this address:\n\n    {url}\n");
    println!(
        "A browser on another machine ends at a page that it can't load. Paste the address of that page here."
    );
    let _page = dashboard::open(url);
    let (found, mut returns) = mpsc::channel(1);
    gantry_task::spawn(listen(listener, state.to_owned(), found.clone()));
    read_pasted(state.to_owned(), found);
    let back = tokio::time::timeout(LOGIN_TIMEOUT, returns.recv()).await.ok().flatten();
    let back =
        back.ok_or_else(|| Error::Stream(format!("nobody has come back from {provider} in ten minutes")))?;
    if let Some(reason) = back.get("error").map(|code| back.get("error_description").unwrap_or(code)) {
        return Err(Error::Stream(format!("the provider {provider} has refused: {}", reason.escape_debug())));
    }
    let part = |name: &str| back.get(name).map_or("", String::as_str);
    let body = LoginCallback {
        ticket: begun.ticket.clone(),
        state: state.to_owned(),
        code: part("code").to_owned(),
        issuer: part("iss").to_owned(),
    };
    keep(&context.client.call(FinishLogin { body }).await?, context)
}

/// The parameters of an address that ends this log-in. Any page and any user of this machine can send others.
fn parameters(address: &str, state: &str) -> Option<Parameters> {
    let query = address.trim().split_once('?')?.1.split('#').next()?;
    let decoded = |value: &str| percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let all: Parameters = pairs.map(|(name, value)| (name.to_owned(), decoded(value))).collect();
    (all.get("state")? == state).then_some(all)
}

/// Browsers open connections on which they send nothing, so none waits for another.
async fn listen(listener: TcpListener, state: String, found: mpsc::Sender<Parameters>) {
    while let Ok((browser, _)) = listener.accept().await {
        let (state, found) = (state.clone(), found.clone());
        gantry_task::spawn(async move { found.send(answer(browser, &state).await?).await.ok() });
    }
}

async fn answer(mut browser: TcpStream, state: &str) -> Option<Parameters> {
    let mut lines = BufReader::new((&mut browser).take(MAX_HEAD_SIZE)).lines();
    let first = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let back = parameters(first.split(' ').nth(1)?, state);
    let (status, text) = match back {
        Some(_) => ("200 OK", "You can close this page. The terminal says how the log-in has ended.\n"),
        None => ("404 Not Found", "This is not the log-in that the terminal waits for.\n"),
    };
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}", text.len());
    // The log-in does not depend on the page.
    drop(browser.write_all(format!("{head}\r\nConnection: close\r\n\r\n{text}").as_bytes()).await);
    back
}

/// A read of stdin can't be cancelled, so it has a thread for which nobody waits.
fn read_pasted(state: String, found: mpsc::Sender<Parameters>) {
    std::thread::spawn(move || {
        for line in
            std::io::stdin().lines().map_while(std::io::Result::ok).filter(|line| !line.trim().is_empty())
        {
            match parameters(&line, &state) {
                Some(back) => return drop(found.blocking_send(back)),
                None => eprintln!(
                    "That is not the address of this log-in. It begins with http://127.0.0.1, and has state="
                ),
            }
        }
    });
}
