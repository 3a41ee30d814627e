//! Power cuts that discard unsynced writes.
//!
//! Killing a node's processes keeps the page cache, so it would pass without any `fsync`. Here, a node keeps
//! its data on a loop-mounted file system, which is shut down without flushing its log.

use crate::cluster::WAIT_TIMEOUT;
use crate::nodes::Nodes;
use crate::wait;
use gantry_cli::playground::Node;
use std::path::PathBuf;
use std::process::Command;

/// `FS_IOC_SHUTDOWN` with `FS_SHUTDOWN_FLAGS_NOLOGFLUSH`, from linux/fs.h. ext4 and XFS implement it.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys; \
                         fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack(\"I\", 2))";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

impl Nodes {
    /// Moves the data of every node to an ext4 file system of its own, and boots the nodes. The file systems
    /// are sparse, have a `size` such as `2G`, and are mounted only in the nodes' namespaces; see
    /// [`Nodes::root`].
    pub fn move_to_disks(&self, size: &str) {
        let all = 1..=self.all().len();
        all.clone().for_each(|number| self.kill_daemon(number));
        for number in all {
            let (data, disk) = (self.node(number).data, self.disk(number));
            let mut format = Command::new("mkfs.ext4");
            wait::stdout(format.args(["-q", "-E", "nodiscard", "-d"]).args([data, disk]).arg(size));
            self.boot(number);
        }
    }

    /// Returns the directory under which the host sees the mounts of node `number`.
    pub fn root(&self, number: usize) -> PathBuf {
        format!("/proc/{}/root", self.node(number).holder()).into()
    }

    /// Cuts the power of nodes from [`Nodes::move_to_disks`].
    pub fn cut_power(&self, numbers: &[usize]) {
        // No daemon may see errors from its disk, or a peer that has failed before it.
        numbers.iter().for_each(|number| self.kill_daemon(*number));
        // The containers die afterward, because unmounting an overlay syncs the file system below it.
        for &number in numbers {
            self.sh(number, &format!("python3 -c '{SHUT_DOWN}' {}", self.node(number).data.display()));
        }
        for &number in numbers {
            let Node { data, run, cgroup, .. } = self.node(number);
            self.playground().kill_node(number).unwrap_or_else(|e| panic!("kill node {number}: {e}"));
            let (data, run, disk) = (data.display(), run.display(), self.disk(number));
            let below = format!("findmnt -rno TARGET | grep -E '^({data}|{run})(/|$)' | tac");
            self.sh(number, &format!("{below} | xargs -r umount -l; find {run} -mindepth 1 -delete"));
            let cgroups = format!("find /sys/fs/cgroup -depth -type d -path '*/{cgroup}/*' -delete");
            wait::until("the cgroups are gone", WAIT_TIMEOUT, || {
                let removed = self.try_sh(number, &cgroups);
                wait::that(removed.code == 0, removed.err)
            });
            wait::until("the disk is released", WAIT_TIMEOUT, || {
                let devices = wait::stdout(Command::new("losetup").arg("-j").arg(&disk));
                wait::that(devices.trim().is_empty(), devices)
            });
        }
    }

    /// Starts a node after [`Nodes::cut_power`], with a new boot ID.
    pub fn boot(&self, number: usize) {
        let (data, disk) = (self.node(number).data, self.disk(number));
        let (data, disk) = (data.display(), disk.display());
        // Without periodic commits, only the daemon's own syncs make anything durable.
        let mount = format!("mount -o loop,commit=600,noauto_da_alloc {disk} {data}");
        let id = format!("cat /proc/sys/kernel/random/uuid > {disk}.boot");
        let bind = format!("mountpoint -q {BOOT_ID} || mount --bind {disk}.boot {BOOT_ID}");
        self.sh(number, &format!("{mount}; {id}; {bind}"));
        self.playground().set_link(number, true).unwrap_or_else(|e| panic!("connect node {number}: {e}"));
        self.start_daemon(number);
    }

    fn disk(&self, number: usize) -> PathBuf {
        self.path(&format!("node{number}.disk"))
    }
}
