//! The fuzz target of the parser.

use bytes::BytesMut;

use super::parser::{Arguments, Bounds, Parsed, Parser, ProtocolError, Rejection};

const BOUNDS: Bounds = Bounds {
    argument_bytes_max: 40,
    argument_limit: "",
    command_bytes_max: 100,
};

type Command = Result<Vec<Vec<u8>>, Rejection>;

/// Checks that the parser returns the same result whether its input arrives whole or in pieces. The first byte is the
/// length of the pieces.
pub fn redis_commands(data: &[u8]) {
    if let Some((length, bytes)) = data.split_first() {
        let pieces = bytes.chunks(usize::from(*length).max(1));
        assert_eq!(parse(std::iter::once(bytes)), parse(pieces));
    }
}

fn parse<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Command>, Option<ProtocolError>) {
    let mut parser = Parser::new(BOUNDS);
    let (mut input, mut command) = (BytesMut::new(), Arguments::default());
    let mut all = Vec::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        loop {
            match parser.next(&mut input, &mut command) {
                Ok(Parsed::Command) => all.push(Ok(command.from(0).map(<[u8]>::to_vec).collect())),
                Ok(Parsed::Rejected(rejection)) => all.push(Err(rejection)),
                Ok(Parsed::Incomplete) => break,
                Err(error) => return (all, Some(error)),
            }
        }
    }
    (all, None)
}
