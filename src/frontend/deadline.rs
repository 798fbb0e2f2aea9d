//! Deadlines of requests: the client's `grpc-timeout`, or `server.limits.request_timeout` if the client sends none.
//! `server.limits.max_request_timeout` is the upper limit.

use std::time::Duration;

use tonic::metadata::MetadataMap;

use super::{convert::Invalid, limits::Limits};

/// Maximum margin between the node's deadline and the client's. The margin is 5 % of the client's timeout, capped at
/// this value.
const HEAD_START_MAX: Duration = Duration::from_millis(10);

/// Deadline of an atomic update, as a multiple of `server.limits.request_timeout`.
///
/// An update takes several round trips, and clients cannot safely repeat it when its outcome is unknown. Owners with a
/// low CPU limit may need a few hundred milliseconds for each round trip.
pub const UPDATE_TIMEOUT_FACTOR: u32 = 4;

/// The value of the header `grpc-timeout`.
///
/// # Errors
/// [`Invalid::GrpcTimeout`] if the value is not one to eight digits and a unit.
pub fn grpc_timeout(metadata: &MetadataMap) -> Result<Option<Duration>, Invalid> {
    let Some(value) = metadata.get("grpc-timeout") else {
        return Ok(None);
    };
    let timeout = value.to_str().ok().and_then(parse);
    timeout.map(Some).ok_or(Invalid::GrpcTimeout)
}

/// The time budget of a request.
///
/// It ends up to 10 ms before the client's deadline. The client then receives the node's response, which says how many
/// owners have stored a write, instead of a timeout from its own library.
#[must_use]
pub fn budget(caller: Option<Duration>, limits: &Limits) -> Duration {
    let budget = caller.map_or(limits.request_timeout, |timeout| {
        timeout.saturating_sub(HEAD_START_MAX.min(timeout / 20))
    });
    budget.min(limits.max_request_timeout)
}

/// What a request without a timeout gets beyond its [`budget`] if it needs the rounds of an update, in milliseconds.
#[must_use]
pub fn update_grace_millis(limits: &Limits) -> u32 {
    let whole = limits.request_timeout.saturating_mul(UPDATE_TIMEOUT_FACTOR);
    let grace = whole
        .min(limits.max_request_timeout)
        .saturating_sub(limits.request_timeout);
    u32::try_from(grace.as_millis()).unwrap_or(u32::MAX)
}

fn parse(value: &str) -> Option<Duration> {
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    let is_number = (1..=8).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    let amount: u64 = is_number.then(|| digits.parse().ok())??;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_unit_is_understood() {
        let cases = [
            ("2H", Duration::from_hours(2)),
            ("3M", Duration::from_secs(180)),
            ("4S", Duration::from_secs(4)),
            ("250m", Duration::from_millis(250)),
            ("99999999u", Duration::from_micros(99_999_999)),
            ("0n", Duration::ZERO),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn malformed_timeouts_are_refused() {
        for text in [
            "",
            "S",
            "5",
            "5s",
            "-1S",
            "+1S",
            "1.5S",
            "123456789S",
            "1é",
            "5 S",
        ] {
            assert_eq!(parse(text), None, "{text:?}");
        }
        let mut metadata = MetadataMap::new();
        assert_eq!(grpc_timeout(&metadata), Ok(None));
        metadata.insert("grpc-timeout", "soon".parse().expect("ascii"));
        assert_eq!(grpc_timeout(&metadata), Err(Invalid::GrpcTimeout));
    }

    #[test]
    fn an_update_has_four_timeouts_but_at_most_the_maximum() {
        let mut limits = Limits::for_tests();
        assert_eq!(update_grace_millis(&limits), 1500);
        limits.max_request_timeout = Duration::from_millis(600);
        assert_eq!(update_grace_millis(&limits), 100);
    }

    #[test]
    fn a_zero_timeout_leaves_no_budget() {
        let limits = Limits::for_tests();
        assert_eq!(budget(Some(Duration::ZERO), &limits), Duration::ZERO);
        let least = Duration::from_nanos(1);
        assert!(!budget(Some(least), &limits).is_zero());
    }

    #[test]
    fn the_nodes_deadline_precedes_the_clients() {
        let limits = Limits::for_tests();
        assert_eq!(budget(None, &limits), limits.request_timeout);
        assert_eq!(
            budget(Some(Duration::from_secs(1)), &limits),
            Duration::from_millis(990)
        );
        assert_eq!(
            budget(Some(Duration::from_millis(20)), &limits),
            Duration::from_millis(19)
        );
        assert_eq!(
            budget(Some(Duration::from_hours(1)), &limits),
            limits.max_request_timeout
        );
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_or_refused(text in "\\PC{0,12}") {
            let _parsed = parse(&text);
        }

        #[test]
        fn the_budget_is_never_more_than_the_caller_gave(micros in 0u64..100_000_000) {
            let caller = Duration::from_micros(micros);
            prop_assert!(budget(Some(caller), &Limits::for_tests()) <= caller);
        }
    }
}
