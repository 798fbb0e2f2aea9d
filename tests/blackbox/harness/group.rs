//! Ends all processes that the tests have started when the test process ends, even if the test process is killed. The
//! started processes belong to one process group. A small shell kills this group when the shell's standard input
//! closes. The operating system closes that input when the test process ends.

use std::{
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Mutex, OnceLock, PoisonError},
};

/// Each input line is a file to remove at the end. `$$` is the process id of the shell, and the id of the group.
const SCRIPT: &str =
    r#"while read -r file; do set -- "$@" "$file"; done; rm -f -- "$@"; kill -9 -$$"#;

struct Group {
    id: i32,
    leader: Mutex<Child>,
}

static GROUP: OnceLock<Group> = OnceLock::new();

fn group() -> &'static Group {
    GROUP.get_or_init(|| {
        let leader = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "end-with-tests"])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell can be started");
        Group {
            id: leader.id().cast_signed(),
            leader: Mutex::new(leader),
        }
    })
}

/// Arranges that the process of this command, and all its descendants, are killed when the test process ends.
pub(crate) fn end_with_tests(command: &mut Command) {
    command.process_group(group().id);
}

/// Removes this file when the tests end.
pub(crate) fn remove_with_tests(file: &Path) {
    let mut leader = group()
        .leader
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let input = leader.stdin.as_mut().expect("its input is a pipe");
    writeln!(input, "{}", file.display()).expect("the shell reads");
}
