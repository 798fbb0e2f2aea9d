//! Tests of envelopes and their changes.

use super::*;
use crate::{value::FLAT_BYTES_MAX, version::Stamp};

const SECOND: Duration = Duration::from_secs(1);

/// The content of a key.
struct Key(Option<Content>);

fn text(text: &'static str) -> Value {
    Value::of_flat(text.into(), Form::Text)
}

fn token_of(millis: u64) -> Token {
    Token::new(Stamp::new(millis, 0).raw()).unwrap()
}

impl Key {
    /// Returns whether the change is allowed.
    fn change(&mut self, change: FillChange, millis: u64) -> bool {
        let stored = self.0.as_ref().map(|it| (&it.0, it.1));
        let content = change.apply(stored, Version::new(Stamp::new(millis, 0), 1), 100);
        content.map(|it| self.0 = it).is_ok()
    }

    fn envelope(&self) -> Envelope {
        Envelope::of(&self.0.as_ref().unwrap().0).unwrap()
    }
}

#[test]
fn an_envelope_returns_a_value_of_any_size_in_its_form() {
    for size in [0, 10, FLAT_BYTES_MAX, 2 * FLAT_BYTES_MAX] {
        for form in [Form::Text, Form::Bytes] {
            let value = Value::string(vec![b'x'; size].into(), form);
            let sealed = Envelope::fresh_until(value.clone(), 7).seal();
            assert!(!is_hidden(&sealed));
            let opened = visible(sealed).unwrap();
            assert_eq!((opened.form(), flatten(opened)), (form, flatten(value)));
        }
    }
}

#[test]
fn other_values_are_no_envelopes() {
    for bytes in [
        &b""[..],
        b"text",
        b"\xffscfill\x01 and a text that is longer than any header",
        MARK,
        &[&MARK[..], b"\x09short for a grant"].concat(),
    ] {
        let value = Value::of_flat(Bytes::copy_from_slice(bytes), Form::Bytes);
        assert_eq!(visible(value.clone()), Some(value));
    }
    assert!(is_hidden(&HIDDEN_STUB));
}

#[test]
fn the_next_token_follows_the_end_of_a_grant_and_both_are_valid() {
    let mut key = Key(None);
    let granted = [1000, 1999, 2000].map(|at| key.change(FillChange::Grant(SECOND), at));
    assert_eq!(granted, [true, false, true]);
    let accepted = [999, 1000, 2000, 2001].map(|at| key.envelope().accepts(token_of(at)));
    assert_eq!(accepted, [false, true, true, false]);
    assert_eq!(key.0.unwrap().1, Some(3000 + LATE_FILL_MILLIS));
}

#[test]
fn only_the_last_holder_can_end_a_grant() {
    let mut key = Key(None);
    key.change(FillChange::Grant(SECOND), 1000);
    key.change(FillChange::Grant(SECOND), 2000);
    assert!(!key.change(FillChange::Release(token_of(1000)), 2100));
    assert!(key.change(FillChange::Release(token_of(2000)), 2100));
    assert!(key.envelope().accepts(token_of(1000)));
    assert!(key.change(FillChange::Grant(SECOND), 2100));
}

#[test]
fn a_release_of_the_only_token_leaves_nothing() {
    let mut key = Key(None);
    key.change(FillChange::Grant(SECOND), 1000);
    key.change(FillChange::Release(token_of(1000)), 1100);
    assert!(key.0.is_none());
}

#[test]
fn a_value_gets_a_token_when_it_is_stale_and_stays_visible() {
    assert!(!Key(Some((text("v"), None))).change(FillChange::Grant(SECOND), 1000));
    for (expires_at, is_visible) in [(None, true), (Some(3000), true), (Some(2999), false)] {
        let mut key = Key(Some((
            Envelope::fresh_until(text("v"), 2000).seal(),
            expires_at,
        )));
        let granted = [1999, 2000].map(|at| key.change(FillChange::Grant(SECOND), at));
        assert_eq!(granted, [false, true]);
        assert_eq!(key.envelope().visible().is_some(), is_visible);
        assert_eq!(key.envelope().stale_value(2998), Some(&text("v")));
    }
}

#[test]
fn an_invalidation_hides_the_value_ends_the_tokens_and_never_prolongs_the_value() {
    let mut key = Key(Some((text("v"), Some(9000))));
    key.change(FillChange::Invalidate(SECOND * 60), 1000);
    assert_eq!(key.envelope().kept_until(), Some(9000));
    key.change(FillChange::Grant(SECOND), 2000);
    key.change(FillChange::Invalidate(SECOND), 2500);
    key.change(FillChange::Invalidate(SECOND), 3000);
    let envelope = key.envelope();
    assert!(!envelope.accepts(token_of(2000)) && envelope.visible().is_none());
    let served = [3499, 3500].map(|at| envelope.stale_value(at).is_some());
    assert_eq!(served, [true, false]);
    key.change(FillChange::Invalidate(SECOND), 3500);
    assert!(key.0.is_none());
}

#[test]
fn stale_values_and_tokens_are_ordinary_entries() {
    let mut key = Key(Some((text("v").with_class(Class::Protected), None)));
    key.change(FillChange::Invalidate(SECOND), 1000);
    assert_eq!(key.0.as_ref().unwrap().0.class(), Class::Ordinary);
    key.change(FillChange::Grant(SECOND), 2000);
    assert_eq!(key.0.unwrap().0.class(), Class::Ordinary);
}
