//! A write that requires a quorum takes effect at most once, and not after its fence.

use super::story::{breaks, kept, kept_by, restamping};
use crate::history::Invariant::Linearizable;

#[test]
fn only_weak_writes_and_older_releases_repeat_a_write() {
    for (write, rest) in [
        ("set a@9", "5 append b@3 length=1; 60 get a@9"),
        ("set a", "5 append b@3 length=1; 25 get a@5"),
        (
            "delete",
            "1 put a@1; 10 put b@3 if=absent; 20 put c@5 if=absent",
        ),
        ("set a@9", "5 get a@1"),
        ("set a", "5 get a@1; 15 set b@2; 25 get b@2; 35 get a@3"),
    ] {
        let story = |option| format!("0-50 {write} {option}; {rest}");
        breaks(Linearizable, story(""));
        breaks(Linearizable, story("all"));
        kept(story("one"));
        kept(story("degradable"));
        kept_by(&restamping(), story(""));
    }
}

#[test]
fn a_write_reported_as_unknown_precedes_later_operations_of_its_process() {
    for (write, witness, read) in [
        ("set b", "set c@2", "b@3"),
        ("set b", "get a@1", "b@3"),
        ("delete", "put c@2 on=a", "-@3"),
        ("append b", "get a@1", "a@3 on=ab"),
    ] {
        let story = |events: &str, option| {
            format!("0 set a@1; 10 {write}; {events}; 20 {witness} {option}; 30 get {read} node=1")
        };
        let reported = "15 reported_unknown operation=2";
        breaks(Linearizable, story(reported, ""));
        kept(story("", ""));
        kept(story(reported, "node=2"));
        kept(story(reported, "one"));
        kept(story(&format!("{reported}; 17 process_start node=0"), ""));
    }
    for write in ["set", "put"] {
        kept(format!(
            "0 {write} a; 5 reported_unknown operation=1; 10 get - node=1; 20 get a@1; 30 get a@1"
        ));
    }
}

#[test]
fn many_unknown_plain_writes_do_not_exhaust_the_search() {
    let unknown = ('A'..='Z').map(|value| format!("0 set {value}; 0 delete;"));
    let rest = "10 put a@1; 20 get -; 30 append b@3 length=1; 40 get a@4";
    breaks(Linearizable, String::from_iter(unknown) + rest);
}

#[test]
fn the_return_of_a_node_that_has_left_excuses_nothing() {
    breaks(
        Linearizable,
        "0 boot node=2 boot_id=1; 1 append a@1; 10 leave node=2; 11 drained node=2 is_clean=true; 12 settled;
         20 join node=2; 20 boot node=2 boot_id=2; 30 get a@2 on=aa",
    );
}
