//! The `develop` section of a service, which configures watch mode.

use crate::model::field::record;
use crate::model::process::Hook;
use crate::model::text::string_enum;

string_enum! {
    /// Action to take when watched files change.
    Action {
        /// Rebuilds the image.
        Rebuild = "rebuild",
        /// Copies the changed files into the container.
        Sync = "sync",
        /// Restarts the container.
        Restart = "restart",
        /// Copies the files and restarts the container.
        SyncRestart = "sync+restart",
        /// Copies the files and runs a command in the container.
        SyncExec = "sync+exec",
    }
}

record! {
    /// Development settings of a service.
    Develop {
        /// Watch rules, in file order.
        watch: Vec<Watch> = "watch",
    }
}

record! {
    /// A watch rule for one path.
    Watch {
        /// File or directory to watch.
        path: String = "path",
        /// Action to take on a change.
        action: Action = "action",
        /// Sync destination in the container.
        target: String = "target",
        /// Command to run after a sync.
        exec: Hook = "exec",
        /// Patterns of files to watch. Empty matches all files.
        include: Vec<String> = "include",
        /// Patterns of files to ignore.
        ignore: Vec<String> = "ignore",
        /// Whether to sync all files when watching starts.
        initial_sync: bool = "initial_sync",
    }
}
