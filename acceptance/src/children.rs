//! Programs of others that a test or a measurement needs beside Gantry.

use std::process::Child;

/// Programs that end with their case.
#[derive(Debug)]
pub struct ChildGuard(pub Vec<Child>);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // It may have ended by itself.
            let _ended = child.kill();
            let _reaped = child.wait();
        }
    }
}
