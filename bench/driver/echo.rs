//! The baseline that nodes are compared with: a single-threaded tonic server with the gRPC service of a node, but
//! without a cache.
//!
//! It answers writes with a fixed version, and reads with a value of a fixed size.

use std::net::SocketAddr;

use anyhow::Result;
use bytes::Bytes;
use shard_cache_proto::cache::{
    GetRequest, GetResponse, SetRequest, SetResponse, Version,
    cache_service_server::{CacheService, CacheServiceServer},
    get_response,
};
use tokio::net::TcpListener;
use tokio_stream::{StreamExt as _, wrappers::TcpListenerStream};
use tonic::{Request, Response, Status, transport::Server};

/// Maximum of concurrent requests per connection, as in a node.
const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
/// Flow-control window of a stream, in bytes.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// Flow-control window of a connection, in bytes.
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// The value that reads return.
const VALUE: &[u8] = &[b'v'; 100];

struct Echo;

#[tonic::async_trait]
impl CacheService for Echo {
    async fn set(&self, _request: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        Ok(Response::new(SetResponse {
            version: Some(version()),
            stored: 2,
            ..SetResponse::default()
        }))
    }

    async fn get(&self, _request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        Ok(Response::new(GetResponse {
            found: Some(true),
            data: Some(get_response::Data::ValueBytes(Bytes::from_static(VALUE))),
            version: Some(version()),
            ..GetResponse::default()
        }))
    }
}

/// A fixed version with about the same encoded length as the versions that nodes return.
fn version() -> Version {
    Version {
        millis: 1_800_000_000_000,
        counter: 1,
        writer: u64::MAX,
    }
}

/// Prints the port, and serves until the process is killed.
pub(crate) async fn serve() -> Result<()> {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    println!("{}", listener.local_addr()?.port());
    let connections = TcpListenerStream::new(listener).map(|connection| {
        let connection = connection?;
        connection.set_nodelay(true)?;
        Ok::<_, std::io::Error>(connection)
    });
    Server::builder()
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .add_service(CacheServiceServer::new(Echo))
        .serve_with_incoming(connections)
        .await?;
    Ok(())
}
