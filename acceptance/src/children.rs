//! Third-party helper processes for tests and benchmarks.

use std::process::Child;

/// Child processes that are killed on drop.
#[derive(Debug)]
pub struct ChildGuard(pub Vec<Child>);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // The child may have exited already.
            let _ended = child.kill();
            let _reaped = child.wait();
        }
    }
}
