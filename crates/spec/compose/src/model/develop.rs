//! What happens to a running service when its sources change.

use crate::model::field::record;
use crate::model::process::Hook;
use crate::model::text::string_enum;

string_enum! {
    /// What a change does.
    Action {
        /// Builds the image again.
        Rebuild = "rebuild",
        /// Copies the files.
        Sync = "sync",
        /// Restarts the container.
        Restart = "restart",
        /// Copies the files and restarts the container.
        SyncRestart = "sync+restart",
        /// Copies the files and runs a program.
        SyncExec = "sync+exec",
    }
}

record! {
    /// The rules for changes.
    Develop {
        /// The rules, in their order.
        watch: Vec<Watch> = "watch",
    }
}

record! {
    /// A rule for the changes below one path.
    Watch {
        /// The file or folder that is watched.
        path: String = "path",
        /// What a change does.
        action: Action = "action",
        /// Where files are copied to in the container.
        target: String = "target",
        /// The program that runs after a copy.
        exec: Hook = "exec",
        /// Patterns of files that count; all if empty.
        include: Vec<String> = "include",
        /// Patterns of files that do not count.
        ignore: Vec<String> = "ignore",
        /// Whether all files are copied at the start.
        initial_sync: bool = "initial_sync",
    }
}
