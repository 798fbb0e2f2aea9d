//! SWIM membership for shard-cache: determines the members of the cluster, as one node sees them.
//!
//! This crate does not know of keys, slots or rings. The library foca implements SWIM itself. Data flows from the
//! socket to the rest of the node:
//!
//! ```text
//! UDP ─► driver ─► pump ─► protection ─► envelope ─► agent ─► foca ─► publication ─► View (watch) ─► handle ─► the node
//!                                       │ ▲
//!                                       │ └─ state (push-pull, over the peer port) ◄─► other nodes
//!                                       └─ records, seeds, push_pull, health, timers: plain values that it owns
//! ```
//!
//! | file | contents |
//! |---|---|
//! | [`view`] | the result: a complete, versioned list of members |
//! | [`record`], [`identity`] | what a node announces about itself: its full description, and a 45-byte identity |
//! | [`handle`], [`driver`], [`resolver`] | the running thread: commands, socket, clocks, lookups of seed names |
//! | [`seed_lookups`] | repeated lookups of seed names |
//! | [`pump`] | the event loop around the agent, over any socket and clock |
//! | [`agent`] | the state machine: takes inputs with their time, returns datagrams, views and push-pull targets |
//! | [`protection`], [`seal`], [`replay`] | encryption of datagrams, and protection against replays |
//! | [`envelope`], `codec`, [`state`] | encodings: datagram frame, messages of foca, state of a push-pull |
//! | [`inquiry`] | asks a node for its identity and members without joining |
//! | `records`, [`seeds`], [`push_pull`], `health`, `publication`, `timers` | agent parts that do not use foca |
//! | [`config`], [`counters`] | presets of timings and limits, and their validation; counters for metrics |
//!
//! Only `agent`, `codec` and `identity` use foca. Only `driver` and `resolver` use clocks and sockets. The simulator
//! runs `pump` and `agent` with virtual time.

pub mod agent;
mod codec;
pub mod config;
pub mod counters;
pub mod driver;
pub mod envelope;
pub mod handle;
mod health;
pub mod identity;
pub mod inquiry;
pub mod protection;
mod publication;
pub mod pump;
pub mod push_pull;
pub mod record;
mod records;
pub mod replay;
pub mod resolver;
pub mod seal;
pub mod seed_lookups;
pub mod seeds;
pub mod state;
mod timers;
pub mod view;
