//! Runs the deployment worker for the dashboard and for Git, on behalf of a user.
//!
//! The worker is this executable. It reads one [`Request`], and enters a chroot [`Jail`] that contains only
//! an API socket, which authenticates every connection as that user.
//!
//! Many Compose fields can reference host files, executables or repositories, and each Compose release adds
//! more such fields. An empty root directory avoids having to maintain a denylist of these fields. It applies
//! to administrators too, because the file that they deploy may be someone else's.

pub mod secrets;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use gantry_auth::{Authorizer, Principal, forwarded_identity};
use gantry_endpoints::worker::{Action, Event, Request, SOCKET};
use gantry_http_server::ApiError;
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::fs::{File, Permissions};
use std::io::{self, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::AsyncRead;
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::task::AbortOnDropHandle;

/// The directory in which the worker creates temporary files.
const TMP: &str = "tmp";

/// The API of this node, for clients inside the daemon.
#[derive(Clone)]
pub struct LocalApi {
    /// The channel that hands new connections to the API server.
    pub clients: mpsc::Sender<UnixStream>,
    /// Authenticates users.
    pub authorizer: Arc<Authorizer>,
}

impl LocalApi {
    /// Opens a connection with the daemon's own permissions.
    ///
    /// # Errors
    ///
    /// Returns 503 if the API server has stopped, or no socket can be created.
    pub async fn connect(&self) -> Result<UnixStream, ApiError> {
        let failed = |error: &dyn std::fmt::Display| {
            ApiError::unavailable(format!("failed to connect to the local API: {error}"))
        };
        let (near, far) = UnixStream::pair().map_err(|error| failed(&error))?;
        self.clients.send(far).await.map_err(|error| failed(&error))?;
        Ok(near)
    }
}

/// A jail directory and its socket server, both cleaned up on drop.
pub struct Jail {
    dir: TempDir,
    is_unlimited: bool,
    _server: AbortOnDropHandle<()>,
}

impl Jail {
    /// Creates the directory in `parent`, and starts serving its socket.
    ///
    /// # Errors
    ///
    /// Fails if the directory or the socket cannot be created.
    pub fn open(parent: &Path, api: &LocalApi, principal: &Principal) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("jail").permissions(private).tempdir_in(parent)?;
        // A socket's address is limited to 108 bytes, which the directory's path may exceed.
        let opened = File::open(dir.path())?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET}", opened.as_raw_fd()))?;
        // Without capabilities, even the owner cannot write to the directory.
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o500))?;
        let (api, is_unlimited, principal) = (api.clone(), principal.is_unlimited(), principal.clone());
        let server = gantry_task::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                gantry_task::spawn(forward(api.clone(), principal.clone(), client));
            }
        });
        Ok(Self { dir, is_unlimited, _server: AbortOnDropHandle::new(server) })
    }

    /// Returns the path on the host of an entry in the jail's root.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a worker for the application or catalog `name`, and returns its events. `credentials` are those
    /// that [`secrets::auth_config`] returns. Dropping the stream kills the worker.
    ///
    /// # Errors
    ///
    /// Fails if the request or the worker's temporary directory cannot be written, or the worker cannot
    /// start.
    pub fn spawn(
        &self,
        name: &str,
        action: Action,
        credentials: Option<String>,
    ) -> io::Result<BoxStream<'static, Event>> {
        use Action::{Checkout, CopyAddon, Install, PreviewAddon, RotatePassword, UpdateAddon};
        if matches!(
            action,
            Install { .. }
                | Checkout(_)
                | UpdateAddon { .. }
                | RotatePassword
                | CopyAddon { .. }
                | PreviewAddon { .. }
        ) {
            std::fs::create_dir(self.path(TMP))?;
        }
        // Adding a catalog deploys nothing, and needs `git` or the directory that an administrator names.
        let has_host_access = self.is_unlimited && matches!(action, Action::Catalog { .. });
        let request = Request { has_host_access, name: name.to_owned(), action };
        // Unlike a pipe, a file in memory takes a request of any size before the worker runs.
        let mut input = File::from(rustix::fs::memfd_create("request", rustix::fs::MemfdFlags::CLOEXEC)?);
        input.write_all(&serde_json::to_vec(&request)?)?;
        input.rewind()?;
        // The executable on disk may have been replaced since the daemon started.
        let mut command = Command::new("/proc/self/exe");
        command.arg("worker").stdin(input).current_dir(self.dir.path()).env_clear().env("GANTRY_REMOTE", "1");
        command.envs(credentials.map(|it| (secrets::AUTH_CONFIG, it)));
        command.envs(std::env::var_os("PATH").filter(|_| has_host_access).map(|path| ("PATH", path)));
        Ok(events(command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?))
    }
}

/// Reads a worker's events. Any other output, such as a panic message, becomes log text. The result comes
/// last, and a worker that ends without one has failed.
fn events(mut child: Child) -> BoxStream<'static, Event> {
    fn lines(output: Option<impl AsyncRead>) -> impl Stream<Item = String> {
        let framed = stream::iter(output.map(|output| FramedRead::new(output, LinesCodec::new())));
        framed.flatten().filter_map(async |line| line.ok())
    }
    let parse = |line: String| serde_json::from_str(&line).unwrap_or_else(|_| Event::Log(line + "\n"));
    let others = lines(child.stderr.take()).map(|line| Event::Log(line + "\n"));
    let output = stream::select(lines(child.stdout.take()).map(parse), others).boxed();
    let next = stream::unfold(Some((child, output)), |state| async move {
        let (mut child, mut output) = state?;
        match output.next().await {
            Some(result @ (Event::Succeeded | Event::Failed(_))) => Some((result, None)),
            Some(event) => Some((event, Some((child, output)))),
            None => {
                let status = child.wait().await.map_or_else(|error| error.to_string(), |it| it.to_string());
                Some((Event::Failed(format!("the worker ended without a result: {status}")), None))
            }
        }
    });
    next.boxed()
}

async fn forward(api: LocalApi, principal: Principal, mut client: UnixStream) {
    // The worker reports a closed connection itself.
    if let Ok(mut node) = api.connect().await
        && forwarded_identity::forward_identity(&api.authorizer, &principal, &mut node).await.is_ok()
    {
        drop(tokio::io::copy_bidirectional(&mut client, &mut node).await);
    }
}

/// Reads the request in a new worker, enters its jail and drops all capabilities. The process must be
/// single-threaded.
///
/// # Errors
///
/// Fails if the request is invalid, the process lacks `CAP_SYS_CHROOT`, or the kernel rejects setting
/// `no_new_privs` or dropping the capabilities.
pub fn enter() -> io::Result<Request> {
    let request: Request = serde_json::from_reader(io::stdin().lock())?;
    if request.has_host_access {
        return Ok(request);
    }
    rustix::process::chroot(".")?;
    rustix::process::chdir("/")?;
    rustix::thread::set_no_new_privs(true)?;
    let none = CapabilitySet::empty();
    rustix::thread::set_capabilities(
        None,
        CapabilitySets { effective: none, permitted: none, inheritable: none },
    )?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn events_of(script: &str) -> Vec<Event> {
        let child =
            Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        events(child.unwrap()).collect().await
    }

    #[tokio::test]
    async fn only_an_event_on_standard_output_is_a_result() {
        let succeeded = serde_json::to_string(&Event::Succeeded).unwrap();
        assert_eq!(events_of(&format!("echo '{succeeded}'")).await, [Event::Succeeded]);
        let failed = Event::Failed("the worker ended without a result: exit status: 0".to_owned());
        assert_eq!(
            events_of(&format!("echo '{succeeded}' >&2")).await,
            [Event::Log(succeeded + "\n"), failed]
        );
    }
}
