//! Pseudo-terminals, opened through a devpts file descriptor so that a container cannot substitute another
//! file (CVE-2025-52565).

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{Mode, OFlags},
    pty::OpenptFlags,
    termios::Winsize,
};

/// The two ends of a pseudo-terminal.
#[derive(Debug)]
pub struct Terminal {
    /// The master side, held by the process that relays the container's I/O.
    pub master: OwnedFd,
    /// The slave side, which the container process uses as its terminal.
    pub slave: OwnedFd,
}

/// Major device number of PTY slaves (Documentation/admin-guide/devices.txt).
const SLAVE_MAJOR: u32 = 136;

impl Terminal {
    /// Allocates a pseudo-terminal in the devpts instance whose root directory is `devpts`.
    ///
    /// # Errors
    ///
    /// Fails if `ptmx` is missing or a symlink, no terminal is available, or the slave is not a PTY device.
    pub fn open_in(devpts: BorrowedFd<'_>) -> io::Result<Terminal> {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let master = rustix::fs::openat(devpts, "ptmx", flags, Mode::empty())?;
        Terminal::from_master(master)
    }

    /// Allocates a pseudo-terminal through `/dev/ptmx`.
    ///
    /// # Errors
    ///
    /// Fails if `/dev/ptmx` cannot be opened, no terminal is available, or the slave is not a PTY device.
    pub fn open() -> io::Result<Terminal> {
        let master = rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        Terminal::from_master(master)
    }

    fn from_master(master: OwnedFd) -> io::Result<Terminal> {
        rustix::pty::unlockpt(&master)?;
        // `TIOCGPTPEER` opens this master's slave without a path lookup.
        let slave = rustix::pty::ioctl_tiocgptpeer(
            &master,
            OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC,
        )?;
        let device = rustix::fs::fstat(&slave)?.st_rdev;
        if rustix::fs::major(device) != SLAVE_MAJOR {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the terminal device is not a pseudo-terminal",
            ));
        }
        Ok(Terminal { master, slave })
    }
}

/// Sets a terminal's window size.
///
/// # Errors
///
/// Fails if `terminal` is not a terminal.
pub fn resize(terminal: impl AsFd, rows: u16, columns: u16) -> io::Result<()> {
    let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(rustix::termios::tcsetwinsize(terminal, size)?)
}

/// Makes `slave` the caller's controlling terminal.
///
/// # Errors
///
/// Fails if the caller is not a session leader or already has a controlling terminal, or if another session
/// controls `slave`.
pub fn make_controlling(slave: impl AsFd) -> io::Result<()> {
    Ok(rustix::process::ioctl_tiocsctty(slave)?)
}
