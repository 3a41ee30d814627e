//! `gantry login --cluster --provider NAME`: logs in through an identity provider in the browser.
//!
//! After the login, the provider redirects the browser to a loopback port on which this command listens (RFC
//! 8252). If the browser runs on another machine, it cannot reach that port. The user can then paste the
//! redirect URL into the terminal instead.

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

/// Preferred callback port. Some providers require a fixed port in the redirect URI.
const PORT: u16 = gantry_model::ports::OIDC_REDIRECT;
/// How long the managers wait for a login to complete.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Maximum size in bytes of the callback's request headers. The limit is generous because the browser also
/// sends the cookies of every other web application on localhost.
const MAX_HEAD_SIZE: u64 = 64 << 10;

/// Query parameters of the callback URL.
type Parameters = BTreeMap<String, String>;

/// Logs in through an identity provider.
pub async fn log_in(provider: &str, context: &Context) -> Result<()> {
    check_host(context)?;
    let listener = match TcpListener::bind(("127.0.0.1", PORT)).await {
        Err(_) => TcpListener::bind(("127.0.0.1", 0)).await,
        usual => usual,
    };
    let listener = listener.map_err(Error::io("listen for the login callback"))?;
    let own = listener.local_addr().map_err(Error::io("get the callback address"))?;
    let body = ProviderLogin { provider: provider.to_owned(), redirect: format!("http://{own}/callback") };
    let begun = context.client.call(BeginLogin { body }).await?;
    let (url, state) = (begun.url.as_str(), begun.state.as_str());
    println!("Open this URL to log in:\n\n    {url}\n");
    println!(
        "If your browser is on another machine, the page that opens after you log in will fail to load. In \
         that case, copy the URL from the address bar and paste the URL here."
    );
    let _page = dashboard::open(url);
    let (found, mut returns) = mpsc::channel(1);
    gantry_task::spawn(listen(listener, state.to_owned(), found.clone()));
    read_pasted(state.to_owned(), found);
    let back = tokio::time::timeout(LOGIN_TIMEOUT, returns.recv()).await.ok().flatten();
    let back =
        back.ok_or_else(|| Error::Stream(format!("login with {provider} timed out after 10 minutes")))?;
    if let Some(reason) = back.get("error").map(|code| back.get("error_description").unwrap_or(code)) {
        return Err(Error::Stream(format!(
            "provider {provider} denied the login: {}",
            reason.escape_debug()
        )));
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

/// Returns the query parameters of a callback URL. Returns `None` if the URL does not contain the expected
/// `state` value. Any web page or local user can send requests to the callback port, so this check ensures
/// that the callback belongs to the current login.
fn parameters(address: &str, state: &str) -> Option<Parameters> {
    let query = address.trim().split_once('?')?.1.split('#').next()?;
    let decoded = |value: &str| percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let all: Parameters = pairs.map(|(name, value)| (name.to_owned(), decoded(value))).collect();
    (all.get("state")? == state).then_some(all)
}

/// Serves callback connections concurrently, because browsers open speculative connections that stay idle.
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
        Some(_) => ("200 OK", "You can close this page. See the terminal for the login result.\n"),
        None => ("404 Not Found", "This request does not match the pending login.\n"),
    };
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}", text.len());
    // The login proceeds even if the response cannot be sent.
    drop(browser.write_all(format!("{head}\r\nConnection: close\r\n\r\n{text}").as_bytes()).await);
    back
}

/// Reads pasted callback URLs on a detached thread, because reads from stdin cannot be canceled.
fn read_pasted(state: String, found: mpsc::Sender<Parameters>) {
    std::thread::spawn(move || {
        for line in
            std::io::stdin().lines().map_while(std::io::Result::ok).filter(|line| !line.trim().is_empty())
        {
            match parameters(&line, &state) {
                Some(back) => return drop(found.blocking_send(back)),
                None => eprintln!(
                    "That URL does not match this login. Expected a URL that starts with http://127.0.0.1 \
                     and has a state= parameter."
                ),
            }
        }
    });
}
