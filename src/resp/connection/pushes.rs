//! Pushes and blocking commands: what a connection sends without a command, or long after it.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    task::{Context, Poll},
};

use tokio_util::sync::CancellationToken;

use super::{Connection, Event, PendingCommand};
use crate::{
    coordinator::Unavailable,
    frontend::Reservation,
    resp::{
        execute::{
            access_set::Order, blocking::Blocked, errors::refused, requests::Requests, step::Step,
        },
        wire::reply::{Protocol, Reply},
    },
    telemetry::traces::Span,
};

impl PendingCommand {
    const fn of(step: Step, protocol: Protocol) -> Self {
        Self {
            step,
            order: Order::Free,
            span: None,
            protocol,
            reads_locally: false,
            reservation: Reservation::EMPTY,
        }
    }
}

impl Connection {
    /// Makes pushes wake the current task.
    pub(super) async fn wake_on_push(&mut self) {
        let mailbox = &self.session.client.mailbox;
        poll_fn(|context| {
            mailbox.wake_on_push(context.waker());
            Poll::Ready(())
        })
        .await;
    }

    /// The next pushes to send. While the client does not read, they stay in the mailbox, which limits their size.
    fn next_pushes(&mut self) -> Option<Reply> {
        if self.out.is_blocked() || self.is_ended {
            return None;
        }
        self.session.next_pushes().map(Reply::Pushes)
    }

    /// Queues pushes like a command, so that they follow the replies to all commands that have started.
    pub(super) fn queue_pushes(&mut self) {
        if let Some(pushes) = self.next_pushes() {
            let command = PendingCommand::of(Step::Answer(pushes), self.session.protocol);
            self.pending.push_back(command);
            self.timer.add_other();
        }
    }

    /// Returns the event that executes a blocking command. If earlier replies are missing, the command stays pending.
    pub(super) fn begin_blocking(
        &mut self,
        protocol: Protocol,
        blocked: Box<Blocked>,
        span: Option<Box<Span>>,
    ) -> Option<Event> {
        if self.window.is_empty() {
            return Some(Event::Block(protocol, blocked, span));
        }
        self.pending.push_front(PendingCommand {
            span,
            ..PendingCommand::of(Step::Block(blocked), protocol)
        });
        None
    }

    /// Executes a blocking command. It stops waiting when the client disconnects, so that it takes no element that would
    /// be lost. It also stops when the node closes the connection.
    pub(super) async fn block(
        &mut self,
        protocol: Protocol,
        blocked: Blocked,
        span: Option<Box<Span>>,
        closing: &CancellationToken,
    ) -> io::Result<()> {
        let (requests, is_muted) = (self.requests(super::ReplyPlace::Next), blocked.is_muted);
        let run = |requests: Requests| async move { blocked.run(&requests).await };
        let mut reply = match span {
            Some(span) => requests.traced(span, run),
            None => Box::pin(run(requests)),
        };
        let mut closed = pin!(closing.cancelled());
        let reply = poll_fn(|context| {
            self.transfer_while_blocked(context)?;
            let client = &self.session.client;
            if self.is_ended {
                client.unblock(Reply::NullArray);
            } else if closed.as_mut().poll(context).is_ready() {
                client.unblock(refused(&Unavailable::Draining.into()));
            }
            reply.as_mut().poll(context).map(io::Result::Ok)
        });
        let reply = reply.await?;
        self.has_just_arrived = false;
        self.count_error(&reply);
        if !is_muted {
            self.send(protocol, reply).await?;
        }
        Ok(())
    }

    /// Writes earlier replies and pushes, and reads later commands into the backlog.
    fn transfer_while_blocked(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.poll_read_backlog(context).is_ready() {}
        loop {
            if !self.out.is_empty() && self.poll_write(context)?.is_pending() {
                return self.poll_stalled_reader(context);
            }
            match self.next_pushes() {
                Some(pushes) => self.out.push(self.session.client.protocol(), pushes),
                None => return Ok(()),
            }
        }
    }
}
