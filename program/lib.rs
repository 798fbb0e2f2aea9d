//! The program `shard-cache` as a library: its [command line](cli), and all modules of [`shard_cache_node`].

pub mod cli;

pub use shard_cache_node::*;

/// The released paths of [`frontend`], [`grpc`] and [`peer`].
#[doc(hidden)]
pub mod api {
    pub use crate::{frontend::*, grpc::*, peer};

    pub mod serve {
        pub use crate::{frontend::OtherProtocol, grpc::serve::*};
    }
}
