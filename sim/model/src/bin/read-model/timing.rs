//! The permits of one reader and one grantor, with clocks whose rates differ.
//!
//! The invariant is that the reader never relies on a permit after a write has been acknowledged without it, unless a
//! reset covers that write. The other models build on this, and end a permit on both nodes in one step.
//!
//! All times are ticks that remain. The reader's clock may miss one tick in each [`GRANT_TICKS`].

use crate::{
    bug::Bug,
    hash::hash,
    search::{Model, Successors},
};

/// How long the reader relies on a permit after it has sent the request.
const PERMIT_TICKS: u8 = 4;
/// How long the grantor names the reader after it has received the request.
const GRANT_TICKS: u8 = 5;

/// The number of a term. A number is reused when no node or message has it any more.
type Term = u8;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    #[default]
    None,
    /// `ticks` is what remains of the permit's time at the reader.
    Request { ticks: u8 },
    /// `is_outdated` means that the reader has missed a write that the reply's clock does not cover.
    Reply {
        ticks: u8,
        term: Term,
        is_outdated: bool,
    },
}

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct State {
    /// The time for which the reader relies on its permit.
    permit: u8,
    /// `None` if the reader has forgotten its permit.
    reader_term: Option<Term>,
    /// The time for which the grantor names the reader.
    grant: u8,
    grantor_term: Option<Term>,
    /// The time until the reader's clock may miss another tick.
    until_drift: u8,
    /// The time for which a restarted grantor does not answer.
    silence: u8,
    /// The time for which the grantor refuses a revoked reader.
    refusal: u8,
    /// The wait of a coordinator that has revoked the permit for a write.
    revocation: Option<u8>,
    /// Whether the reader has missed a write that its last reset does not cover.
    has_missed: bool,
    messages: [Message; 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Tick,
    TickAtGrantorOnly,
    SendRequest,
    LoseMessage,
    Grant,
    TakeReply,
    ForgetPermit,
    RestartGrantor,
    /// A write is acknowledged, and the grantor's answer does not name the reader.
    WriteWithoutReader,
    /// A coordinator revokes the permit, and acknowledges its write when the remaining time is over.
    Revoke,
}

impl State {
    fn tick_grantor(&mut self) {
        let timers = [
            &mut self.grant,
            &mut self.silence,
            &mut self.refusal,
            &mut self.until_drift,
        ];
        for ticks in timers.into_iter().chain(&mut self.revocation) {
            *ticks = ticks.saturating_sub(1);
        }
        self.end_revocation();
    }

    fn tick_reader(&mut self) {
        self.permit = self.permit.saturating_sub(1);
        for message in &mut self.messages {
            if let Message::Request { ticks } | Message::Reply { ticks, .. } = message {
                *ticks = ticks.saturating_sub(1);
            }
        }
    }

    fn end_revocation(&mut self) {
        if self.revocation.take_if(|it| *it == 0).is_some() {
            self.miss_write();
        }
    }

    fn miss_write(&mut self) {
        self.has_missed = true;
        for message in &mut self.messages {
            if let Message::Reply { is_outdated, .. } = message {
                *is_outdated = true;
            }
        }
    }

    fn unused_term(&self) -> Term {
        let is_used = |number| {
            let has_it = |it: &_| matches!(it, Message::Reply { term, .. } if *term == number);
            self.reader_term == Some(number) || self.messages.iter().any(has_it)
        };
        (0..Term::MAX)
            .find(|it| !is_used(*it))
            .expect("at most three numbers are in use")
    }
}

pub(crate) struct Timing {
    pub(crate) bug: Bug,
}

impl Timing {
    fn grant(&self, state: &mut State, ticks: u8) -> Message {
        let term = state.grantor_term.unwrap_or_else(|| state.unused_term());
        state.grantor_term = Some(term);
        state.grant = if self.bug == Bug::NoMargin {
            PERMIT_TICKS
        } else {
            GRANT_TICKS
        };
        Message::Reply {
            ticks,
            term,
            is_outdated: false,
        }
    }

    fn take_reply(&self, state: &mut State, ticks: u8, term: Term, is_outdated: bool) {
        let ticks = if self.bug == Bug::TimedFromReply {
            PERMIT_TICKS
        } else {
            ticks
        };
        if ticks <= state.permit {
            return;
        }
        let continues = match state.reader_term {
            Some(known) => known == term || self.bug == Bug::TermNotCompared,
            None => self.bug == Bug::ForgottenTermContinues,
        };
        if !continues {
            state.has_missed = is_outdated;
        }
        (state.permit, state.reader_term) = (ticks, Some(term));
    }

    fn message_steps(&self, state: &State, index: usize, next: &mut Successors<Self>) {
        match state.messages[index] {
            Message::None => {
                let request = Message::Request {
                    ticks: PERMIT_TICKS,
                };
                return next.add(Step::SendRequest, |it| it.messages[index] = request);
            }
            Message::Request { ticks } if state.silence == 0 && state.refusal == 0 => {
                next.add(Step::Grant, |it| it.messages[index] = self.grant(it, ticks));
            }
            Message::Request { .. } => {}
            Message::Reply {
                ticks,
                term,
                is_outdated,
            } => next.add(Step::TakeReply, |it| {
                self.take_reply(it, ticks, term, is_outdated);
                it.messages[index] = Message::None;
            }),
        }
        next.add(Step::LoseMessage, |it| it.messages[index] = Message::None);
    }
}

impl Model for Timing {
    type State = State;
    type Step = Step;

    fn initial(&self) -> State {
        State::default()
    }

    fn steps(&self, state: &State, next: &mut Successors<Self>) {
        let unless = |bug, ticks| if self.bug == bug { 0 } else { ticks };
        next.add(Step::Tick, |it| {
            it.tick_grantor();
            it.tick_reader();
        });
        if state.until_drift == 0 {
            next.add(Step::TickAtGrantorOnly, |it| {
                it.tick_grantor();
                it.until_drift = unless(Bug::ClockStops, GRANT_TICKS);
            });
        }
        for index in 0..state.messages.len() {
            self.message_steps(state, index, next);
        }
        next.add(Step::ForgetPermit, |it| {
            (it.permit, it.reader_term) = (0, None)
        });
        next.add(Step::RestartGrantor, |it| {
            (it.grant, it.grantor_term, it.refusal) = (0, None, 0);
            it.silence = unless(Bug::RestartAnswersAtOnce, GRANT_TICKS);
        });
        if state.silence == 0 && state.grant == 0 {
            next.add(Step::WriteWithoutReader, State::miss_write);
        }
        if state.silence == 0 && state.revocation.is_none() {
            next.add(Step::Revoke, |it| {
                it.revocation = Some(unless(Bug::RevocationNotAwaited, it.grant));
                it.refusal = unless(Bug::RenewsAfterRevocation, GRANT_TICKS);
                it.end_revocation();
            });
        }
    }

    fn normalize(&self, state: &mut State) {
        if state.grant == 0 && self.bug != Bug::LateRenewalContinues {
            state.grantor_term = None;
        }
        state.messages.sort_unstable();
    }

    fn fingerprint(&self, state: &State) -> u64 {
        hash(state)
    }

    fn check(&mut self, state: &State) -> Result<(), &'static str> {
        match state.permit > 0 && state.has_missed {
            true => Err("the reader relies on its permit, but has missed a write"),
            false => Ok(()),
        }
    }
}
