//! Checks that the Redis protocol parser never panics, and returns the same result whether its input arrives whole or
//! in pieces.
//!
//! The first byte of the fuzzer's data is the length of the pieces.

#![no_main]

// Includes only the parser, so that the target compiles in seconds.
#[allow(
    dead_code,
    reason = "this target does not call all functions of the parser"
)]
#[path = "../../src/resp/parser.rs"]
mod parser;
#[path = "../../src/resp/words.rs"]
mod words;

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;

use self::parser::{Arguments, Bounds, Broken, Oversized, Parsed, Parser};

const BOUNDS: Bounds = Bounds {
    argument_bytes_max: 40,
    command_bytes_max: 100,
};

type Command = Result<Vec<Vec<u8>>, Oversized>;

fn parsed<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Command>, Option<Broken>) {
    let mut parser = Parser::new(BOUNDS);
    let (mut input, mut command) = (BytesMut::new(), Arguments::default());
    let mut all = Vec::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        loop {
            match parser.next(&mut input, &mut command) {
                Ok(Parsed::Command) => all.push(Ok(command.from(0).map(<[u8]>::to_vec).collect())),
                Ok(Parsed::Refused(why)) => all.push(Err(why)),
                Ok(Parsed::Incomplete) => break,
                Err(broken) => return (all, Some(broken)),
            }
        }
    }
    (all, None)
}

fuzz_target!(|data: &[u8]| {
    if let Some((length, bytes)) = data.split_first() {
        let pieces = bytes.chunks(usize::from(*length).max(1));
        assert_eq!(parsed(std::iter::once(bytes)), parsed(pieces));
    }
});
