//! The io_uring back end of one thread. All io_uring system calls of the runtime are in this file.
#![allow(unsafe_code)]

use crate::counters::IoCounters;
use crate::descriptor::Descriptor;
use crate::file_call::FileCall;
use crate::io_backend::{RuntimeError, UringDenial};
use crate::nanos::{Deadline, Nanos};
use crate::op::{Op, Slot, SlotState, Slots, advance_writer};
use crate::sockaddr::write_sockaddr;
use crate::{thread, uring_denial};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue, types};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::{Arc, LazyLock};
use std::task::Waker;
use std::time::Duration;

/// The `user_data` of io_uring completions that belong to no task's I/O operation: wake-ups from
/// other threads' rings, and cancellations.
const NO_SLOT: u64 = u64::MAX;
/// The `user_data` of the io_uring timeout that ends a wait at the next timer deadline.
/// `ALARM_NOT_MOVED` marks a failure to move that timeout to an earlier time.
const ALARM: u64 = u64::MAX - 1;
const ALARM_NOT_MOVED: u64 = u64::MAX - 2;
/// The `user_data` flag of a failed attempt to wake another thread's ring. The low 32 bits are the
/// descriptor of that ring.
const WAKE_FAILED: u64 = 1 << 32;
const ENTRIES: u32 = 256;

pub(crate) struct Ring {
    ring: IoUring,
    /// The expiry of this ring's single kernel timeout, which stays armed across waits. A timeout
    /// per wait would program the CPU's timer twice per wake-up, which is a hypervisor call in a
    /// virtual machine.
    alarm: Option<Nanos>,
    /// The duration that the kernel reads when the ring's timeout operation is submitted.
    alarm_in: Box<types::Timespec>,
    wait_flags: EnterFlags,
    pub(crate) counters: Arc<IoCounters>,
}

impl Ring {
    pub(crate) fn new() -> Result<Self, RuntimeError> {
        if uring_denial::filter_breaks_rings() {
            return Err(RuntimeError::UringDenied(UringDenial::Seccomp));
        }
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_cqsize(ENTRIES * 16)
            .build(ENTRIES)
            .map_err(RuntimeError::of_ring)?;
        let mut wait_flags = EnterFlags::GETEVENTS;
        // Without this flag (Linux 6.15 and later), a core that waits for clients is reported as
        // iowait.
        wait_flags.set(EnterFlags::NO_IOWAIT, ring.params().is_feature_no_iowait());
        let counters = IoCounters::registered();
        Ok(Self { ring, alarm: None, alarm_in: Box::default(), wait_flags, counters })
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.ring.as_raw_fd()
    }

    /// Queues the I/O operation that `slot` holds. The next `enter` submits it to the kernel.
    pub(crate) fn push(&mut self, index: u32, slot: &mut Slot, file: Option<&Arc<Descriptor>>) {
        // The kernel resolves the descriptor of fsync and fallocate only on its worker thread.
        slot.descriptor = file.filter(|_| !slot.op.is_on_socket()).cloned();
        self.counters.count(&slot.op);
        let entry = entry_of(slot).user_data(u64::from(index));
        self.push_entry(&entry);
    }

    fn push_entry(&mut self, entry: &squeue::Entry) {
        loop {
            // SAFETY: every pointer in the entry is one of two kinds. It points into the
            // operation's boxed slot or into memory that the slot owns, and the slot is unchanged
            // until this entry's completion is reaped. Or it points to `alarm_in`, which the kernel
            // reads at submission and which lives as long as the ring.
            if unsafe { self.ring.submission().push(entry) }.is_ok() {
                return;
            }
            // The submission queue is full, so submit it without waiting. On failure the entries
            // stay queued, and the loop retries.
            let _ = self.ring.submit();
            self.counters.enters.add(1);
        }
    }

    /// Wakes the thread that waits on the ring with this descriptor.
    pub(crate) fn wake_ring(&mut self, target: RawFd) {
        let entry = opcode::MsgRingData::new(types::Fd(target), 0, NO_SLOT, None).build();
        // A successful send posts no completion, so it does not wake this thread.
        let failed = WAKE_FAILED | u64::from(target.cast_unsigned());
        self.push_entry(&entry.user_data(failed).flags(squeue::Flags::SKIP_SUCCESS));
    }

    /// Requests cancellation of the I/O operation with this slot index.
    pub(crate) fn cancel(&mut self, index: u32) {
        let entry = opcode::AsyncCancel::new(u64::from(index)).build();
        self.push_entry(&entry.user_data(NO_SLOT));
    }

    /// Arms the ring's kernel timeout so that a wait ends by the deadline. Returns false if the
    /// caller must not wait now. A timeout that is already armed for an earlier time stays armed
    /// and causes one spurious wake-up.
    fn wake_by(&mut self, Deadline { at, left_ns }: Deadline) -> bool {
        if left_ns > 0 && self.alarm.is_none_or(|set| at < set) {
            if !self.ring.submission().is_empty() {
                // The timeout would fire late by the duration of the sends queued before it, and
                // their completions end a wait immediately anyway.
                return false;
            }
            // The timeout is relative, because the kernel's clock differs from the process's in a
            // time namespace.
            *self.alarm_in = Duration::from_nanos(left_ns).into();
            let entry = match self.alarm.replace(at) {
                None => opcode::Timeout::new(&raw const *self.alarm_in).build().user_data(ALARM),
                Some(_) => opcode::TimeoutUpdate::new(ALARM, &raw const *self.alarm_in)
                    .build()
                    .user_data(ALARM_NOT_MOVED)
                    .flags(squeue::Flags::SKIP_SUCCESS),
            };
            self.push_entry(&entry);
        }
        left_ns > 0
    }

    /// Submits all queued entries. With `wait`, blocks until a completion arrives or `until` is
    /// reached.
    pub(crate) fn enter(&mut self, wait: bool, until: Option<Deadline>) -> io::Result<()> {
        self.counters.enters.add(1);
        let result = if wait && until.is_none_or(|until| self.wake_by(until)) {
            let (queued, flags) = (self.ring.submission().len() as u32, self.wait_flags.bits());
            // SAFETY: no flag requires an argument, so `None` is valid. The pointers in the queued
            // entries are valid for the reasons given in `push_entry`.
            unsafe { self.ring.submitter().enter::<libc::sigset_t>(queued, 1, flags, None) }
        } else {
            self.ring.submit()
        };
        match result {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                // The call was interrupted, or completions must be reaped first. The entries stay
                // queued.
                Some(libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Submits all queued operations now, without waiting.
    pub(crate) fn submit_all(&mut self) {
        for _ in 0..1000 {
            if self.ring.submission().is_empty() {
                return;
            }
            self.counters.enters.add(1);
            let _ = self.ring.submit();
        }
    }

    /// Stores the result of each io_uring completion with its operation in `slots`, and collects
    /// the wakers of the waiting tasks.
    pub(crate) fn reap(&mut self, slots: &mut Slots, wake: &mut Vec<Waker>) {
        let mut still_asleep = Vec::new();
        for entry in self.ring.completion() {
            debug_assert!(!cqueue::more(entry.flags()), "no multishot operation is used");
            match entry.user_data() {
                NO_SLOT => {}
                ALARM => self.alarm = None,
                // The timeout was not moved as it is about to fire. If not, the next wait retries.
                ALARM_NOT_MOVED => self.alarm = self.alarm.map(|_| Nanos(u64::MAX)),
                // Retry a failed wake-up, as no other sender sees the target as asleep any more.
                failed @ WAKE_FAILED.. => {
                    if matches!(-entry.result(), libc::ENOMEM | libc::EOVERFLOW | libc::EAGAIN) {
                        still_asleep.push((failed as u32).cast_signed());
                    }
                }
                index => {
                    let (slot, mut result) = (slots.get(index as u32), entry.result());
                    if result == -libc::ECANCELED {
                        result = run_without_worker(slot).unwrap_or(result);
                    }
                    advance_writer(slot, result);
                    wake.extend(slots.complete(index as u32, result));
                }
            }
        }
        still_asleep.into_iter().for_each(|target| self.wake_ring(target));
    }

    /// Cancels all operations in flight and waits for them, so that the kernel writes to no buffer
    /// afterwards.
    pub(crate) fn drain(&mut self, slots: &mut Slots) {
        let any = types::CancelBuilder::any();
        self.push_entry(&opcode::AsyncCancel2::new(any).build().user_data(NO_SLOT));
        for _ in 0..200 {
            if slots.in_flight() == 0 {
                return;
            }
            let _ = self.enter(true, Some(Deadline { at: Nanos(0), left_ns: 10_000_000 }));
            self.reap(slots, &mut Vec::new());
        }
        slots.leak();
    }
}

/// Performs a cancelled file operation as a blocking call on this thread. The kernel cancels a file
/// operation when it cannot start a worker thread for it, as under `ulimit -u` or `pids.max`, and
/// that is no disk failure.
#[cold]
fn run_without_worker(slot: &mut Slot) -> Option<i32> {
    let call = (slot.state == SlotState::InFlight).then(|| FileCall::of(slot))??;
    thread::report_shortage();
    // SAFETY: the slot is in flight, and the future that waits for it borrows the open file.
    Some(unsafe { call.run() })
}

/// Whether this kernel's io_uring can truncate files. This is probed rather than tried, because an
/// operation that the kernel does not know ends the submission of the operations queued behind it.
pub(crate) static RINGS_TRUNCATE: LazyLock<bool> = LazyLock::new(|| {
    let mut probe = io_uring::Probe::new();
    let registered = IoUring::new(1).and_then(|ring| ring.submitter().register_probe(&mut probe));
    registered.is_ok() && probe.is_supported(opcode::Ftruncate::CODE)
});

/// Builds the submission queue entry for a slot's operation.
///
/// Long: one match over all operations.
fn entry_of(slot: &mut Slot) -> squeue::Entry {
    match &mut slot.op {
        Op::None => unreachable!("an empty slot is never submitted"),
        Op::Read { fd, into, position, len_max } => {
            let (start, len) = into.spare(*len_max);
            opcode::Read::new(types::Fd(*fd), start, len as u32).offset(*position).build()
        }
        Op::Write { fd, pieces, position, dsync } => {
            slot.iovecs.clear();
            slot.iovecs.extend(pieces.iter().map(|piece| libc::iovec {
                iov_base: piece.start_ptr().cast_mut().cast(),
                iov_len: piece.len(),
            }));
            opcode::Writev::new(types::Fd(*fd), slot.iovecs.as_ptr(), slot.iovecs.len() as u32)
                .offset(*position)
                .rw_flags(if *dsync { libc::RWF_DSYNC } else { 0 })
                .build()
        }
        Op::Splice { fd, into, position, len } => {
            let (file, pipe) = (types::Fd(*fd), types::Fd(into.input()));
            let splice = opcode::Splice::new(file, *position as i64, pipe, -1, *len as u32);
            splice.flags(libc::SPLICE_F_NONBLOCK).build()
        }
        Op::Sync { fd, data_only } => {
            let flags =
                if *data_only { types::FsyncFlags::DATASYNC } else { types::FsyncFlags::empty() };
            opcode::Fsync::new(types::Fd(*fd)).flags(flags).build()
        }
        Op::Allocate { fd, position, bytes } => {
            // Mode 0 also extends the file, so that later writes do not change its length.
            opcode::Fallocate::new(types::Fd(*fd), *bytes).offset(*position).mode(0).build()
        }
        Op::Open { path, flags, mode } => {
            opcode::OpenAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr())
                .flags(*flags)
                .mode(*mode)
                .build()
        }
        Op::Truncate { fd, bytes } => {
            opcode::Ftruncate::new(types::Fd(fd.as_raw_fd()), *bytes).build()
        }
        Op::Rename { from, to } => {
            let here = types::Fd(libc::AT_FDCWD);
            opcode::RenameAt::new(here, from.as_ptr(), here, to.as_ptr()).build()
        }
        Op::Unlink { path } => {
            opcode::UnlinkAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr()).build()
        }
        Op::Accept { fd } => {
            opcode::Accept::new(types::Fd(*fd), std::ptr::null_mut(), std::ptr::null_mut())
                .flags(libc::SOCK_CLOEXEC)
                .build()
        }
        Op::Connect { fd, address } => {
            let bytes = write_sockaddr(*address, &mut slot.address);
            let start = (&raw const slot.address).cast();
            opcode::Connect::new(types::Fd(*fd), start, bytes).build()
        }
        Op::Receive { fd, into, len_max } => {
            let (start, len) = into.spare(*len_max);
            opcode::Recv::new(types::Fd(*fd), start, len as u32).build()
        }
        Op::Send { fd, pieces } => {
            slot.iovecs.clear();
            slot.iovecs.extend(pieces.iter().map(|piece| libc::iovec {
                iov_base: piece.as_ptr().cast_mut().cast(),
                iov_len: piece.len(),
            }));
            slot.message.msg_iov = slot.iovecs.as_mut_ptr();
            slot.message.msg_iovlen = slot.iovecs.len() as _;
            opcode::SendMsg::new(types::Fd(*fd), &raw const slot.message)
                .flags((libc::MSG_NOSIGNAL | libc::MSG_WAITALL) as u32)
                .build()
        }
        Op::Readable { fd } => opcode::PollAdd::new(types::Fd(*fd), libc::POLLIN as u32).build(),
        Op::Writable { fd } => opcode::PollAdd::new(types::Fd(*fd), libc::POLLOUT as u32).build(),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)]
mod tests {
    use super::*;
    use std::os::fd::IntoRawFd;

    #[test]
    fn a_wake_up_that_failed_for_lack_of_memory_is_sent_again() {
        let (Ok(mut sender), Ok(mut target)) = (Ring::new(), Ring::new()) else { return };
        for (errno, wake_ups) in [(libc::EBADFD, 0), (libc::ENOMEM, 1)] {
            // The target ring posts the completion that the kernel would post for a failed wake-up.
            let failed = WAKE_FAILED | u64::from(target.raw_fd().cast_unsigned());
            let failure =
                opcode::MsgRingData::new(types::Fd(sender.raw_fd()), -errno, failed, None);
            target.push_entry(&failure.build().flags(squeue::Flags::SKIP_SUCCESS));
            target.enter(false, None).unwrap();
            sender.enter(true, None).unwrap();
            sender.reap(&mut Slots::default(), &mut Vec::new());
            assert_eq!(sender.ring.submission().len(), wake_ups);
        }
        sender.enter(false, None).unwrap();
        target.enter(true, None).unwrap();
        assert_eq!(target.ring.completion().next().unwrap().user_data(), NO_SLOT);
    }

    #[test]
    fn an_abandoned_sync_keeps_its_file_open_until_it_completes() {
        let Ok(mut ring) = Ring::new() else { return };
        let fd = std::fs::File::open(std::env::temp_dir()).unwrap().into_raw_fd();
        // SAFETY: the descriptor is new, so nothing else owns it.
        let (file, mut slots) = (unsafe { Descriptor::own(fd) }, Slots::default());
        let index = slots.insert(Op::Sync { fd, data_only: false });
        ring.push(index, slots.get(index), Some(&file));
        slots.get(index).state = SlotState::Orphaned;
        assert_eq!(Arc::strong_count(&file), 2);
        ring.enter(true, None).unwrap();
        ring.reap(&mut slots, &mut Vec::new());
        assert_eq!(Arc::strong_count(&file), 1);
    }
}
