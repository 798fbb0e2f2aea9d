//! A connection of the Sentinel port. It reads no further commands while replies are unsent, so its memory is bounded.

use std::{io, sync::Arc};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_util::sync::CancellationToken;

use super::{Sentinel, session::Session};
use crate::{
    frontend::{AcceptedConnection, RequestGuard, idle::OpenConnection},
    resp::wire::{
        parser::{Arguments, Bounds, Parsed, Parser, ProtocolError},
        reply::Reply,
    },
    security::Stream,
};

/// Maximum size of a command in bytes. Larger commands are skipped.
const COMMAND_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of bytes in one read.
const READ_BYTES_MAX: usize = 1024;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Serves a connection until the client closes it, or `closing` is cancelled.
pub(super) async fn serve(
    sentinel: Arc<Sentinel>,
    guard: Arc<RequestGuard>,
    accepted: AcceptedConnection,
    closing: CancellationToken,
) {
    let Some((socket, entry)) = accepted.into_stream() else {
        return;
    };
    let served = async {
        match secure(&guard, socket).await? {
            Some(stream) => exchange(sentinel, stream, &entry.connection).await,
            None => Ok(()),
        }
    };
    if let Some(Err(error)) = closing.run_until_cancelled(served).await {
        tracing::debug!(%error, "a Sentinel connection ended with an error");
    }
}

/// Completes the TLS handshake if the client begins one. Returns `None` if the handshake fails.
///
/// Plain TCP is accepted in every security mode, because many clients use TLS only for the master.
async fn secure(guard: &RequestGuard, socket: TcpStream) -> io::Result<Option<Stream>> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    Ok(match first {
        [TLS_HANDSHAKE] => guard.accept_stream(socket).await,
        _ => Some(Stream::Plain(socket)),
    })
}

async fn exchange(
    sentinel: Arc<Sentinel>,
    mut stream: Stream,
    connection: &OpenConnection,
) -> io::Result<()> {
    let [remote, local] = stream.addresses();
    let mut session = Session::new(sentinel, remote, local);
    let mut parser = Parser::new(Bounds {
        argument_bytes_max: COMMAND_BYTES_MAX,
        argument_limit: "",
        command_bytes_max: COMMAND_BYTES_MAX,
    });
    let (mut input, mut command) = (BytesMut::new(), Arguments::default());
    let mut buffer = [0; READ_BYTES_MAX];
    while !session.is_over {
        let was_subscribed = session.is_subscribed();
        tokio::select! {
            biased;
            () = session.publish_next_failover() => {}
            read = stream.read(&mut buffer) => match read? {
                0 => return Ok(()),
                count => input.extend_from_slice(&buffer[..count]),
            },
        }
        connection.note_bytes();
        while !session.is_over {
            match parser.next(&mut input, &mut command) {
                Ok(Parsed::Incomplete) => break,
                Ok(Parsed::Command) => session.execute(&command),
                Ok(Parsed::Rejected(_)) => session.reply(&Reply::error(format!(
                    "ERR the command has more than {COMMAND_BYTES_MAX} bytes, the limit of the Sentinel port"
                ))),
                Err(ProtocolError::Http) => return Ok(()),
                Err(error) => {
                    session.reply(&Reply::error(format!("ERR {error}")));
                    session.is_over = true;
                }
            }
            connection.note_request();
        }
        if session.is_subscribed() != was_subscribed {
            connection.set_waiting(!was_subscribed);
        }
        stream.write_all(&session.take_output()).await?;
        stream.flush().await?;
    }
    stream.shutdown().await
}
