//! Trace context. Clients send it in the W3C headers `traceparent` and `tracestate`, and nodes pass the same text to
//! each other in their messages. Anything malformed is ignored, so that tracing never fails a request.
//!
//! Format: [W3C Trace Context, level 1](https://www.w3.org/TR/trace-context/).

use std::sync::Arc;

/// Maximum length of a `tracestate` in bytes. The standard allows dropping longer ones.
const STATE_BYTES_MAX: usize = 512;
/// Length of a `traceparent` of version 00, in bytes.
const PARENT_BYTES: usize = 55;
const SAMPLED: u8 = 1;

/// The parent of a span: its trace, its id, and whether it is sampled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TraceParent {
    /// The trace; never 0.
    pub trace_id: u128,
    /// The span; never 0.
    pub span_id: u64,
    /// Whether the trace is recorded.
    pub sampled: bool,
    /// The `tracestate`, unchanged.
    pub state: Option<Arc<str>>,
}

impl TraceParent {
    /// Parses a `traceparent` header. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        let version = hex(bytes.get(..2)?)?;
        // Versions of the header format above 0 may have further fields. Version 255 is invalid.
        let is_valid = match version {
            0 => bytes.len() == PARENT_BYTES,
            255 => false,
            _ => bytes.len() == PARENT_BYTES || bytes.get(PARENT_BYTES) == Some(&b'-'),
        };
        let has_dashes = [2, 35, 52].iter().all(|&at| bytes.get(at) == Some(&b'-'));
        if !is_valid || !has_dashes {
            return None;
        }
        let trace_id = hex(bytes.get(3..35)?)?;
        let span_id = u64::try_from(hex(bytes.get(36..52)?)?).ok()?;
        let flags = u8::try_from(hex(bytes.get(53..PARENT_BYTES)?)?).ok()?;
        (trace_id != 0 && span_id != 0).then_some(Self {
            trace_id,
            span_id,
            sampled: flags & SAMPLED != 0,
            state: None,
        })
    }

    /// Returns the `tracestate`, or `None` if it is empty, too long or not printable ASCII.
    #[must_use]
    pub fn valid_state(text: &str) -> Option<Arc<str>> {
        let printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let fits = (1..=STATE_BYTES_MAX).contains(&text.len());
        (printable && fits).then(|| text.into())
    }

    /// The `traceparent` header.
    #[must_use]
    pub fn traceparent(&self) -> String {
        let Self {
            trace_id,
            span_id,
            sampled,
            state: _,
        } = self;
        format!(
            "00-{trace_id:032x}-{span_id:016x}-{:02x}",
            u8::from(*sampled)
        )
    }

    /// Encodes the context for messages between nodes: the `traceparent`, then a line feed and the `tracestate` if
    /// there is one.
    #[must_use]
    pub fn to_frame(&self) -> Vec<u8> {
        let mut text = self.traceparent();
        if let Some(state) = &self.state {
            text.push('\n');
            text.push_str(state);
        }
        text.into_bytes()
    }

    /// Decodes the result of [`Self::to_frame`]. Returns `None` for anything else.
    #[must_use]
    pub fn from_frame(frame: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(frame).ok()?;
        let (parent, state) = match text.split_once('\n') {
            Some((parent, state)) => (parent, Some(state)),
            None => (text, None),
        };
        let mut parent = Self::parse(parent)?;
        parent.state = state.and_then(Self::valid_state);
        Some(parent)
    }
}

/// Parses at most 32 lower-case hexadecimal digits.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number: u128, &digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(number << 4 | u128::from(value))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const EXAMPLE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn the_example_of_the_standard_round_trips() {
        let parent = TraceParent::parse(EXAMPLE).expect("valid");
        assert_eq!(parent.trace_id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(parent.span_id, 0x00f0_67aa_0ba9_02b7);
        assert!(parent.sampled);
        assert_eq!(parent.traceparent(), EXAMPLE);
    }

    #[test]
    fn only_valid_parents_are_parsed() {
        let with_flags = |flags: &str| format!("{}{flags}", &EXAMPLE[..53]);
        let with_version = |version: &str, tail: &str| format!("{version}{}{tail}", &EXAMPLE[2..]);
        for (text, sampled) in [
            // The sampled flag is one bit of several.
            (with_flags("00"), Some(false)),
            (with_flags("02"), Some(false)),
            (with_flags("03"), Some(true)),
            (with_flags("0g"), None),
            // A header may have further fields only if its format version is above 00.
            (with_version("01", "-more"), Some(true)),
            (with_version("01", ""), Some(true)),
            (with_version("01", "x"), None),
            (with_version("00", "-more"), None),
            (with_version("ff", ""), None),
            (String::new(), None),
            ("00".to_owned(), None),
            (
                EXAMPLE.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
                None,
            ),
            (EXAMPLE.replace("00f067aa0ba902b7", &"0".repeat(16)), None),
            (EXAMPLE.to_uppercase(), None),
            (EXAMPLE.replace('-', "_"), None),
        ] {
            let parent = TraceParent::parse(&text);
            assert_eq!(parent.map(|parent| parent.sampled), sampled, "{text:?}");
        }
    }

    #[test]
    fn an_overlong_or_unprintable_state_is_dropped() {
        assert_eq!(TraceParent::valid_state("a=1").as_deref(), Some("a=1"));
        assert_eq!(TraceParent::valid_state(""), None);
        assert_eq!(TraceParent::valid_state("a=\u{7}"), None);
        assert_eq!(TraceParent::valid_state(&"x".repeat(513)), None);
    }

    proptest! {
        #[test]
        fn encoding_round_trips(
            trace_id in 1u128..,
            span_id in 1u64..,
            sampled: bool,
            state in prop::option::of("[a-z]{1,8}=[a-z0-9,=]{0,40}"),
        ) {
            let state = state.map(Arc::from);
            let parent = TraceParent { trace_id, span_id, sampled, state };
            prop_assert_eq!(TraceParent::from_frame(&parent.to_frame()), Some(parent));
        }

        #[test]
        fn invalid_headers_do_not_panic(text in "\\PC{0,80}", tail in "[0-9a-f-]{0,60}") {
            let _any = TraceParent::parse(&text);
            let _near = TraceParent::parse(&format!("00-{tail}"));
            let _state = TraceParent::valid_state(&text);
        }

        #[test]
        fn invalid_frames_do_not_panic(frame in prop::collection::vec(any::<u8>(), 0..120)) {
            let _any = TraceParent::from_frame(&frame);
        }
    }
}
