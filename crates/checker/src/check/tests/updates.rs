//! Keys with atomic updates: a history is legal only if some order of its operations explains all replies. `story.rs`
//! explains the notation of the histories.

use std::fmt::Write as _;

use super::story::{breaks, judged_by, kept};
use crate::{
    check::DeviationReason,
    history::{Invariant::Linearizable, Promises},
};

#[test]
fn every_update_is_in_the_value_that_is_read_after_it() {
    let appended = "0 append a@1; 10 append b@2 length=1;";
    kept(format!("{appended} 20 get a@2 on=ab"));
    breaks(Linearizable, format!("{appended} 20 get a@1 on=a"));
    breaks(Linearizable, format!("{appended} 20 get a@2 on=ba"));
    breaks(Linearizable, format!("{appended} 20 get -@2"));
    breaks(
        Linearizable,
        "0 append a@1; 10 append b@2 length=0; 20 get b@2 on=b",
    );
}

#[test]
fn concurrent_updates_may_have_either_order_but_only_one() {
    let both = "0-50 append a@2 length=1; 10-40 append b@1 length=0;";
    kept(format!("{both} 60 get b@2 on=ba"));
    breaks(Linearizable, format!("{both} 60 get a@2 on=ab"));
    // No order explains that both updates found the key empty.
    breaks(
        Linearizable,
        "0-50 put a@1 if=absent; 10-40 put b@2 if=absent",
    );
    kept("0-50 put a@1 if=absent; 10-40 put b@1 if=absent unmet on=a");
}

#[test]
fn an_update_of_unknown_outcome_takes_effect_once_or_never() {
    let unknown = "0 put a@1; 10 append b; 20 append c@3 length=1;";
    kept(format!("{unknown} 30 get a@3 on=ac; 40 get a@3 on=ac"));
    kept(format!("{unknown} 30 get a@3 on=ac; 40 get a@5 on=acb"));
    breaks(Linearizable, format!("{unknown} 30 get a@3 on=abc"));
    breaks(
        Linearizable,
        format!("{unknown} 30 get a@5 on=acb; 40 get a@6 on=acbb"),
    );
    // No reply shows the id `b`, but its append with an unknown outcome explains why the next append found two ids.
    kept("0 put a@1; 10 append b; 20 append c@3 length=2; 30 set d@4");
}

#[test]
fn a_set_that_an_update_has_skipped_must_be_overwritten_unseen() {
    let skipped = "0 put a@1; 10-90 set b@2; 20 append c@3 length=1; 30 get a@3 on=ac;";
    kept(format!("{skipped} 50 set d@4; 100 get d@4"));
    breaks(Linearizable, format!("{skipped} 100 get a@3 on=ac"));
    breaks(Linearizable, format!("{skipped} 100 set d@4"));
    breaks(Linearizable, format!("{skipped} 40 get b@2; 50 set d@4"));
}

#[test]
fn an_update_that_failed_has_no_effect() {
    kept("0 put a@1; 10 append b failed; 20 get a@1 on=a");
    breaks(
        Linearizable,
        "0 put a@1; 10 append b failed; 20 get a@2 on=ab",
    );
}

#[test]
fn a_condition_is_compared_with_the_current_value() {
    let there = "0 put a@1; 10 append b@2 length=1;";
    kept(format!("{there} 20 put c@3 if=2 on=ab; 30 get c@3"));
    breaks(Linearizable, format!("{there} 20 put c@3 if=1 on=ab"));
    breaks(Linearizable, format!("{there} 20 put c@3 if=absent"));
    kept(format!("{there} 20 remove -@2 if=1 on=ab unmet"));
    breaks(
        Linearizable,
        format!("{there} 20 remove -@2 if=2 on=ab unmet"),
    );
    breaks(
        Linearizable,
        "0 put a@1; 10 remove -@2 on=a; 20 put c@2 if=absent unmet length=0",
    );
    // A coordinator may store the same value again with a higher version, when it completes an unfinished update. The
    // condition `if=2` can then be unmet although the value has not changed.
    kept(format!(
        "{there} 20 get a@7 on=ab; 30 put c@7 if=2 on=ab unmet"
    ));
}

#[test]
fn numbers_add_up() {
    // An id is the ASCII code of its character: `!` is 33 and `B` is 66.
    kept("0 add !@1; 10 add !@2 on=!; 20 get B@2 on=B");
    breaks(Linearizable, "0 add !@1; 10 add !@2 on=!; 20 get !@2 on=!");
    kept("0 add !@1; 10 add !; 20 get B@2 on=B");
    breaks(Linearizable, "0 add !@1; 10 add ! failed; 20 get B@2 on=B");
}

#[test]
fn versions_rise() {
    breaks(Linearizable, "0 put a@5; 10 append b@4 length=1");
    breaks(Linearizable, "0 put a@5; 10 get a@4 on=a");
}

#[test]
fn a_change_without_a_version_has_a_higher_one_than_the_value_before() {
    let appended = "0 put a@1; 10 append b@9 unversioned length=1;";
    kept(format!("{appended} 20 put c@3 if=2 on=ab"));
    breaks(Linearizable, format!("{appended} 20 put c@3 if=1 on=ab"));
    breaks(Linearizable, format!("{appended} 20 get a@1 on=ab"));
}

#[test]
fn a_transaction_succeeds_only_if_its_key_has_the_value_that_was_read() {
    let changed = "0 put a@1; 10 append b@2 length=1;";
    kept(format!(
        "{changed} 20 append c@9 unversioned watched=16 on=ab"
    ));
    // The transaction found only `a`, although `b` had already been appended.
    breaks(
        Linearizable,
        format!("{changed} 20 append c@9 unversioned watched=12 on=a"),
    );
    // EXEC returned null, but changed the key.
    breaks(
        Linearizable,
        format!("{changed} 20 append c failed watched=6; 30 get a@3 on=abc"),
    );
}

#[test]
fn a_transaction_fails_if_its_key_has_its_old_value_again() {
    let exec = |since: u32| {
        format!("10 put a@1; 20 remove -@2 on=a; 30 append b@3 watched={since} length=0")
    };
    for since in [5, 16] {
        breaks(Linearizable, exec(since));
    }
    // A change that started before the reply to WATCH may have taken effect before WATCH.
    kept(exec(20));
    kept("0 remove -@1; 10 remove -@2; 20 append b@3 watched=6 length=0");
    kept(format!(
        "0 boot node=0 boot_id=1; 15 evictions node=0 boot_id=1 total=1; {}",
        exec(5)
    ));
}

#[test]
fn misses_after_an_eviction_are_legal_and_counted() {
    let story = "0 append a@1; 10 append b@2 length=1; 30 get -";
    breaks(Linearizable, story);
    let evicted =
        format!("0 boot node=0 boot_id=1; 25 evictions node=0 boot_id=1 total=1; {story}");
    let verdict = judged_by(&Promises::full(), &evicted);
    assert_eq!(verdict.violations, []);
    assert_eq!(
        verdict.counts.excused.get(&DeviationReason::Evicted),
        Some(&1)
    );
    // After the miss, a read may get the value from an owner that has not evicted it. Any other value is a violation.
    kept(format!("{evicted}; 40 get a@2 on=ab"));
    breaks(Linearizable, format!("{evicted}; 40 get b@2 on=b"));
}

#[test]
fn nothing_is_concluded_across_the_loss_of_too_many_owners() {
    let story = |settled: &str| {
        format!(
            "0 append a@1; 10 append b@2 length=1; 20 crash node=0; 21 crash node=1; {settled}
             40 append c@1 length=0; 50 get c@1 on=c"
        )
    };
    kept(story("30 settled;"));
    breaks(Linearizable, story("30 settled;") + "; 60 get c@1 on=cb");
}

#[test]
fn keys_that_take_too_many_steps_are_counted_instead_of_judged() {
    let mut story = String::new();
    // The outcome of these additions is unknown, so the sum may include any subset of them.
    for time in 0..30 {
        write!(story, "{time} add {}; ", char::from(b'A' + time)).unwrap();
    }
    let verdict = judged_by(
        &Promises::full(),
        &(story + "100 add !@1 on=~; 110 get !@2 on=!"),
    );
    assert_eq!(verdict.violations, []);
    assert_eq!(
        (verdict.counts.ordered_keys, verdict.counts.unordered_keys),
        (0, 1)
    );
}
