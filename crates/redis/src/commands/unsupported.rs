//! Commands of Redis that nodes do not have. Their errors say what to use instead.

use crate::wire::{fault::Fault, parser::Arguments, subcommand::lower};

/// The names of commands, and the advice for them.
const ADVICE: [(&str, &str); 6] = [
    (
        "function fcall fcall_ro",
        "functions are not supported: use EVAL or EVALSHA",
    ),
    (
        "module",
        "modules are not supported: use the built-in types, or a script",
    ),
    (
        "arset arget armset armget ardel ardelrange arlen arcount argetrange arscan argrep arop arinsert arring arnext arseek \
         arlastitems arinfo",
        "arrays are not supported: use a list or a hash",
    ),
    (
        "replicaof slaveof sync psync replconf failover waitaof",
        "nodes replicate by themselves: use `shard-cache import` to copy data from Redis",
    ),
    (
        "save bgsave lastsave bgrewriteaof migrate",
        "use `shard-cache backup` to write an RDB file",
    ),
    (
        "shutdown",
        "stop the node with SIGTERM, or with `shard-cache node drain`",
    ),
];

pub(super) const ACL: Fault = Fault::Other(
    "ERR shard-cache: ACL has only the subcommand WHOAMI: manage users with `shard-cache user` and security.users_file",
);

/// The error for an unknown command.
pub(super) fn fault(command: &Arguments) -> Fault {
    let (mut fault, name) = (Fault::unknown(command), lower(command.get(0)));
    let advice = ADVICE
        .iter()
        .find(|(names, _)| names.split(' ').any(|it| it == name));
    if let (Fault::Unknown { arguments, .. }, Some((_, advice))) = (&mut fault, advice) {
        arguments.push_str(&format!("(shard-cache: {advice})"));
    }
    fault
}
