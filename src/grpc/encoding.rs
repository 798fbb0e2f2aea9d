//! Compression of gRPC messages. Requests may be compressed. Responses are not, because compression would take more
//! time than it saves on the networks where caches are used.

use std::io::Read;

use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::frontend::{convert::Invalid, limits::MessageLimit};

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(super) const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// The supported compressions.
pub(super) const ACCEPTED: HeaderValue = HeaderValue::from_static("identity,deflate,gzip");

/// Upper bound for the compression ratio. Deflate cannot exceed it.
pub(super) const INFLATION_MAX: usize = 1100;

/// The compression that a call names for its request messages. It applies only to messages that have the compressed
/// flag set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encoding {
    Identity,
    Deflate,
    Gzip,
}

impl Encoding {
    /// The compression that the headers name. `None` if it is not supported.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let Some(name) = headers.get(GRPC_ENCODING) else {
            return Some(Self::Identity);
        };
        match name.as_bytes() {
            b"identity" => Some(Self::Identity),
            b"deflate" => Some(Self::Deflate),
            b"gzip" => Some(Self::Gzip),
            _ => None,
        }
    }

    /// Decompresses a message, up to the size limit `bound`.
    pub(super) fn inflate(self, packed: &Bytes, bound: MessageLimit) -> Result<Bytes, Invalid> {
        match self {
            Self::Identity => Ok(packed.clone()),
            Self::Deflate => read(ZlibDecoder::new(&packed[..]), bound),
            Self::Gzip => read(MultiGzDecoder::new(&packed[..]), bound),
        }
    }
}

fn read(inflating: impl Read, bound: MessageLimit) -> Result<Bytes, Invalid> {
    let (read, mut message) = (bound.bytes_max(), Vec::new());
    inflating
        .take(read as u64 + 1)
        .read_to_end(&mut message)
        .map_err(|error| Invalid::Malformed {
            reason: error.to_string(),
        })?;
    if message.len() > read {
        return Err(Invalid::LongInflated { read, bound });
    }
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;
    use crate::frontend::Limits;

    #[test]
    fn the_decompressed_size_is_limited() {
        let mut bomb = GzEncoder::new(Vec::new(), Compression::best());
        for _ in 0..64 {
            bomb.write_all(&[0; 64 * 1024]).unwrap();
        }
        let bomb = Bytes::from(bomb.finish().unwrap());
        assert!(bomb.len() < 8 * 1024);
        let bound = |max_batch_bytes| {
            MessageLimit::of_batch(&Limits {
                max_batch_bytes,
                ..Limits::for_tests()
            })
        };
        let inflate = |bytes_max| Encoding::Gzip.inflate(&bomb, bound(bytes_max));
        assert!(matches!(
            inflate(1 << 20),
            Err(Invalid::LongInflated { .. })
        ));
        assert_eq!(inflate(4 << 20).unwrap().len(), 4 << 20);
        let junk = Bytes::from_static(b"junk");
        for encoding in [Encoding::Deflate, Encoding::Gzip] {
            let inflated = encoding.inflate(&junk, bound(100));
            assert!(matches!(inflated, Err(Invalid::Malformed { .. })));
        }
    }
}
