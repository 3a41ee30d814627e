//! What differs between the operating systems that the client runs on.

/// Whether a daemon can run on this system. Elsewhere, a Unix socket leads to a virtual machine or a tunnel.
pub const CAN_RUN_DAEMON: bool = cfg!(target_os = "linux");

/// Returns the program that opens a file in the user's browser, if there is a desktop.
pub fn opener() -> Option<&'static str> {
    if cfg!(target_os = "macos") {
        return Some("open");
    }
    ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some()).then_some("xdg-open")
}
