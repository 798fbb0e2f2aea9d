use super::*;
use crate::version::Stamp;

const fn at(millis: u64) -> Version {
    Version::new(Stamp::new(millis, 0), 7)
}

/// Whether the copy confirms the base of a key that is only read, and of one that is changed.
fn confirms(known: Known, found: Result<Version, Absence>) -> [bool; 2] {
    [false, true].map(|is_changed| known.is_confirmed_by(found, is_changed))
}

#[test]
fn a_newer_copy_confirms_no_base() {
    let newer = [
        Ok(at(6)),
        Err(Absence::Gone(at(6))),
        Err(Absence::Ghost(at(6))),
        Err(Absence::Unsure(at(6))),
    ];
    for known in [
        Known::Value(at(5)),
        Known::Gone(at(5)),
        Known::Nothing(at(5)),
    ] {
        for found in newer {
            assert_eq!(confirms(known, found), [false; 2], "{known:?} {found:?}");
        }
    }
}

#[test]
fn an_older_copy_confirms_only_the_base_of_a_changed_key() {
    for found in [
        Ok(at(4)),
        Err(Absence::Gone(at(4))),
        Err(Absence::Unsure(at(4))),
        Err(Absence::Untraced),
    ] {
        assert_eq!(
            confirms(Known::Value(at(5)), found),
            [false, true],
            "{found:?}"
        );
    }
}

#[test]
fn a_copy_with_the_same_state_confirms_the_base() {
    assert_eq!(confirms(Known::Value(at(5)), Ok(at(5))), [true; 2]);
    assert_eq!(
        confirms(Known::Gone(at(5)), Err(Absence::Ghost(at(5)))),
        [true; 2]
    );
    assert_eq!(
        confirms(Known::Nothing(at(5)), Err(Absence::Unsure(at(4)))),
        [true; 2]
    );
    assert_eq!(
        confirms(Known::Nothing(Version::default()), Err(Absence::Untraced)),
        [true; 2]
    );
}

#[test]
fn a_value_that_only_one_owner_serves_needs_a_prepare_round() {
    assert_eq!(confirms(Known::Gone(at(5)), Ok(at(5))), [false; 2]);
    assert_eq!(
        confirms(Known::Value(at(5)), Err(Absence::Ghost(at(5)))),
        [false; 2]
    );
    assert_eq!(confirms(Known::Nothing(at(5)), Ok(at(4))), [false; 2]);
    assert_eq!(
        confirms(Known::Value(at(5)), Err(Absence::Gone(at(5)))),
        [false; 2]
    );
    assert_eq!(
        confirms(Known::Value(at(5)), Err(Absence::Unsure(at(5)))),
        [false; 2]
    );
}
