//! An epoll instance with its wake event and its timer.
#![allow(unsafe_code)]

use crate::epoll::wake_event::WakeEvent;
use crate::nanos::{Deadline, Nanos};
use crate::op::{owned, result_of, retrying};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;

const WAKE: u64 = u64::MAX;
const TIMER: u64 = u64::MAX - 1;
/// Events that one wait returns at most.
const EVENTS_MAX: usize = 256;
const READABLE: i32 = libc::EPOLLIN;
/// The epoll events after which a short receive does not prove that the next receive would block:
/// the end of the stream, an error or an urgent-data mark follows the bytes, and edge-triggered
/// epoll does not report it again.
const INTERRUPTED: i32 = libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR | libc::EPOLLPRI;

/// A change in a socket's readiness.
#[derive(Clone, Copy)]
pub(super) struct Readiness {
    pub(super) fd: RawFd,
    pub(super) is_readable: bool,
    pub(super) is_interrupted: bool,
}

/// An epoll instance with its wake-up eventfd and its timerfd. All registrations are
/// edge-triggered, so a socket costs one `epoll_ctl` in its lifetime.
pub(super) struct Poller {
    epoll: OwnedFd,
    pub(super) event: Arc<WakeEvent>,
    /// A timerfd that ends a wait at a precise deadline. The timeout of `epoll_wait` counts
    /// milliseconds, which is too coarse for lingering and for the load generator's schedule, and
    /// `epoll_pwait2` needs Linux 5.11.
    timer: OwnedFd,
    /// When the timer expires. It is reprogrammed only for an earlier deadline.
    timer_at: Option<Nanos>,
    events: Vec<libc::epoll_event>,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: the call returns a new descriptor or fails.
        let epoll = unsafe { owned(libc::epoll_create1(libc::EPOLL_CLOEXEC)) }?;
        let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
        // SAFETY: the call returns a new descriptor or fails.
        let timer = unsafe { owned(libc::timerfd_create(libc::CLOCK_MONOTONIC, flags)) }?;
        let events = vec![libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX];
        let poller = Self { epoll, event: WakeEvent::new()?, timer, timer_at: None, events };
        for (fd, token) in [(poller.event.raw(), WAKE), (poller.timer.as_raw_fd(), TIMER)] {
            result_of(poller.control(libc::EPOLL_CTL_ADD, fd, READABLE, token))?;
        }
        Ok(poller)
    }

    fn control(&self, operation: i32, fd: RawFd, events: i32, token: u64) -> i32 {
        let mut event = libc::epoll_event { events: (events | libc::EPOLLET) as u32, u64: token };
        let epoll = self.epoll.as_raw_fd();
        // SAFETY: `event` is valid for the duration of the call.
        retrying(|| unsafe { libc::epoll_ctl(epoll, operation, fd, &raw mut event) } as isize)
    }

    /// Registers a socket, unless it is registered. The error is a negated errno.
    pub(super) fn add(&self, fd: RawFd) -> Result<(), i32> {
        let events = READABLE | libc::EPOLLOUT | INTERRUPTED;
        match -self.control(libc::EPOLL_CTL_ADD, fd, events, fd as u64) {
            0 | libc::EEXIST => Ok(()),
            errno => Err(-errno),
        }
    }

    pub(super) fn remove(&self, fd: RawFd) {
        self.control(libc::EPOLL_CTL_DEL, fd, 0, 0);
    }

    /// Arranges that a wait ends by the deadline. Returns false if the deadline has passed.
    fn wake_by(&mut self, Deadline { at, left_ns }: Deadline) -> io::Result<bool> {
        if left_ns > 0 && self.timer_at.is_none_or(|set| at < set) {
            let (tv_sec, tv_nsec) =
                ((left_ns / 1_000_000_000) as _, (left_ns % 1_000_000_000) as _);
            let once = libc::itimerspec {
                it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 },
                it_value: libc::timespec { tv_sec, tv_nsec },
            };
            let (timer, no_old) = (self.timer.as_raw_fd(), std::ptr::null_mut());
            // SAFETY: `once` is valid for the duration of the call.
            let set =
                || unsafe { libc::timerfd_settime(timer, 0, &raw const once, no_old) } as isize;
            result_of(retrying(set))?;
            self.timer_at = Some(at);
        }
        Ok(left_ns > 0)
    }

    /// Appends the sockets whose readiness changed to `changed`. With `wait`, it blocks until
    /// something happens or `until` has come. Returns whether the wake event was signalled.
    pub(super) fn poll(
        &mut self,
        wait: bool,
        until: Option<Deadline>,
        changed: &mut Vec<Readiness>,
    ) -> io::Result<bool> {
        let blocks = wait && until.map_or(Ok(true), |until| self.wake_by(until))?;
        let (epoll, events) = (self.epoll.as_raw_fd(), self.events.as_mut_ptr());
        // SAFETY: the vector holds `EVENTS_MAX` events.
        let count =
            unsafe { libc::epoll_wait(epoll, events, EVENTS_MAX as i32, -i32::from(blocks)) };
        let Ok(count) = usize::try_from(count) else {
            let error = io::Error::last_os_error();
            return if error.kind() == io::ErrorKind::Interrupted { Ok(false) } else { Err(error) };
        };
        let mut was_signalled = false;
        for event in &self.events[..count] {
            let (token, flags) = (event.u64, event.events as i32);
            match token {
                WAKE => was_signalled = true,
                TIMER => self.timer_at = None,
                fd => changed.push(Readiness {
                    fd: fd as RawFd,
                    is_readable: flags & READABLE != 0,
                    is_interrupted: flags & INTERRUPTED != 0,
                }),
            }
        }
        Ok(was_signalled)
    }
}
