//! A cache of the encoded responses to requests that the node sheds (rejects because of overload).
//!
//! An overloaded node sheds many requests. Building the details and headers of each response would take CPU time from
//! the requests that it serves.

use std::{cell::RefCell, collections::HashMap, error::Error, fmt, sync::Arc};

use http::HeaderMap;
use tonic::{Code, Status};

use crate::overload::Overloaded;

/// Maximum number of cached responses per thread. At the limit, the cache is cleared. There are only a few different
/// responses, unless the node's load limits change.
const RESPONSES_MAX: usize = 256;

/// The headers of a response with a gRPC error and no body ("trailers-only").
#[derive(Debug)]
struct EncodedRejection(HeaderMap);

impl fmt::Display for EncodedRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the request was shed")
    }
}

impl Error for EncodedRejection {}

thread_local! {
    static RESPONSES: RefCell<HashMap<Overloaded, Status>> = RefCell::default();
}

/// The status of a shed request. Calls `build` if the status is not cached yet.
pub(crate) fn status(overloaded: Overloaded, build: impl FnOnce() -> Status) -> Status {
    RESPONSES.with_borrow_mut(|responses| {
        if responses.len() >= RESPONSES_MAX {
            responses.clear();
        }
        let status = responses.entry(overloaded).or_insert_with(|| {
            let mut status = build();
            let headers = status.clone().into_http::<()>().into_parts().0.headers;
            status.set_source(Arc::new(EncodedRejection(headers)));
            status
        });
        status.clone()
    })
}

/// The headers of a response with this error.
pub(crate) fn headers(status: Status) -> HeaderMap {
    let encoded = (status.code() == Code::ResourceExhausted)
        .then(|| status.source()?.downcast_ref::<EncodedRejection>())
        .flatten();
    match encoded {
        Some(encoded) => encoded.0.clone(),
        None => status.into_http::<()>().into_parts().0.headers,
    }
}
