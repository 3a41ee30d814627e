//! System clock synchronization status (adjtimex(2)).

/// `STA_UNSYNC`: the clock is not synchronized.
const UNSYNCHRONISED: i32 = 0x40;

/// Returns whether the kernel considers the clock synchronized, for example by NTP, PTP or the hypervisor.
///
/// # Errors
///
/// Fails if adjtimex(2) is blocked, for example by a seccomp filter.
pub fn is_synchronised() -> std::io::Result<bool> {
    // SAFETY: an all-zero `timex` is a valid value of that plain C struct; with modes 0 the call only writes
    // into it.
    let (state, status) = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut timex), timex.status)
    };
    if state < 0 {
        return Err(std::io::Error::last_os_error());
    }
    Ok(status & UNSYNCHRONISED == 0)
}
