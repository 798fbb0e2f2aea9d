//! Part of the replay protection of encrypted gossip. When a datagram arrives from an unknown sender, this node calls
//! the sender's peer port. It asks for the sequence number above which the sender's datagrams are valid. Datagrams up
//! to that number are rejected as possible replays. See [`shard_cache_membership::replay`].

use std::{net::SocketAddr, sync::Arc, time::Duration};

use shard_cache_membership::{
    protection::{Introducer, Introducing},
    replay::Introduction,
};
use shard_cache_proto::peer;

use crate::{clock::Clock, transport::dial::Dialer};

/// Timeout of the call, including connecting. After a timeout, the sender's next datagram starts another call.
const TIMEOUT: Duration = Duration::from_secs(2);

/// An [`Introducer`] that calls the sender's peer port.
pub struct DialingIntroducer {
    pub dialer: Arc<dyn Dialer>,
    pub clock: Arc<dyn Clock>,
}

impl Introducer for DialingIntroducer {
    fn introduce(&self, peer: SocketAddr, ours: Introduction) -> Introducing {
        let (dialer, timeout) = (Arc::clone(&self.dialer), self.clock.sleep(TIMEOUT));
        Box::pin(async move {
            let exchange = async {
                let connection = dialer.dial(peer).await.ok()?;
                let Introduction { boot, floor } = ours;
                let theirs = connection.introduce(peer::Introduction { boot, floor });
                let peer::Introduction { boot, floor } = theirs.await.ok()?;
                Some(Introduction { boot, floor })
            };
            tokio::select! {
                biased;
                theirs = exchange => theirs,
                () = timeout => None,
            }
        })
    }
}
