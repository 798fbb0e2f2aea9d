//! Locks and atomics. With the feature `race` they are those of `shuttle`, so that `make race` can explore
//! thread interleavings of the production code. Otherwise they are those of `std`.

#[cfg(not(feature = "race"))]
pub use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, atomic};

#[cfg(feature = "race")]
pub use shuttle::sync::{Arc, Mutex, MutexGuard, atomic};
#[cfg(feature = "race")]
pub use std::sync::{PoisonError, TryLockError};

/// Locks a mutex and ignores poisoning. A panic cannot leave the data behind these locks inconsistent, and with
/// poisoning, one request that panics would make the data, such as a shard of the store, unusable for all others.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks a mutex if it is free, and ignores poisoning.
pub fn try_lock<T: ?Sized>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    match mutex.try_lock() {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}
