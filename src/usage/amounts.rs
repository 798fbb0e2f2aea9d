//! An estimated amount of traffic.

#[derive(Clone, Copy, Default)]
pub(crate) struct Amounts {
    pub(crate) requests: f64,
    pub(crate) received_bytes: f64,
    pub(crate) sent_bytes: f64,
}

impl Amounts {
    /// What a request stands for, given the weight of its sample, and its received and sent bytes.
    pub(crate) fn of_sample(weight: u64, received: usize, sent: usize) -> Self {
        let one = Self {
            requests: 1.0,
            received_bytes: received as f64,
            sent_bytes: sent as f64,
        };
        one.times(weight as f64 / one.bytes().max(1.0))
    }

    pub(super) fn bytes(self) -> f64 {
        self.received_bytes + self.sent_bytes
    }

    pub(super) fn with(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            received_bytes: self.received_bytes + other.received_bytes,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self {
            requests: self.requests * factor,
            received_bytes: self.received_bytes * factor,
            sent_bytes: self.sent_bytes * factor,
        }
    }
}
