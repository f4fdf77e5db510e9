//! The buffers that a shard reuses, so that a warm request allocates nothing.

use crate::fetch::shard_part::ShardPart;
use model::BatchRewriter;
use runtime::buffer::SharedBytes;
use runtime::buffer::{ChunkPool, ChunkWriter};
use std::cell::RefCell;

/// The capacity that the scratch buffer keeps after a large response.
const SCRATCH_BYTES_KEPT: usize = 1024 * 1024;

const HEAD_CHUNK_BYTES: usize = 64 * 1024;

/// The spare buffers of one shard. A buffer that is not returned is simply freed.
pub(crate) struct Buffers {
    head: RefCell<ChunkWriter>,
    head_pool: RefCell<ChunkPool>,
    scratch: RefCell<Vec<u8>>,
    spare_pieces: RefCell<Vec<Vec<SharedBytes>>>,
    spare_parts: RefCell<Vec<Box<ShardPart>>>,
    spare_rewriters: RefCell<Vec<BatchRewriter>>,
}

impl Buffers {
    pub(super) fn new() -> Self {
        let mut head_pool = ChunkPool::new(HEAD_CHUNK_BYTES, 64, 0);
        Self {
            head: RefCell::new(head_pool.take_or_grow()),
            head_pool: RefCell::new(head_pool),
            scratch: RefCell::default(),
            spare_pieces: RefCell::default(),
            spare_parts: RefCell::default(),
            spare_rewriters: RefCell::default(),
        }
    }

    /// Takes a reusable buffer for rewriting the batches of a request.
    pub(crate) fn take_rewriter(&self) -> BatchRewriter {
        let mut rewriter = self.spare_rewriters.borrow_mut().pop().unwrap_or_default();
        rewriter.begin_request();
        rewriter
    }

    pub(crate) fn give_back_rewriter(&self, rewriter: BatchRewriter) {
        if rewriter.capacity() <= 4 * SCRATCH_BYTES_KEPT {
            self.spare_rewriters.borrow_mut().push(rewriter);
        }
    }

    /// Runs `encode` on a reusable buffer, and returns the result as bytes that can be sent.
    pub(crate) fn encode_head(&self, encode: impl FnOnce(&mut Vec<u8>)) -> SharedBytes {
        let mut scratch = self.scratch.borrow_mut();
        scratch.clear();
        encode(&mut scratch);
        let kept = self.keep(&scratch);
        // One large response must not hold its memory permanently.
        scratch.shrink_to(SCRATCH_BYTES_KEPT);
        kept
    }

    /// Copies `bytes` into memory that can be sent.
    fn keep(&self, bytes: &[u8]) -> SharedBytes {
        if bytes.len() > HEAD_CHUNK_BYTES {
            return SharedBytes::copy_of(bytes);
        }
        let mut head = self.head.borrow_mut();
        if head.remaining() < bytes.len() {
            let mut pool = self.head_pool.borrow_mut();
            let full = std::mem::replace(&mut *head, pool.take_or_grow());
            pool.retire(full);
        }
        let start = head.filled();
        head.append(bytes);
        head.share(start..start + bytes.len())
    }

    pub(crate) fn take_pieces(&self) -> Vec<SharedBytes> {
        self.spare_pieces.borrow_mut().pop().unwrap_or_default()
    }

    pub(crate) fn give_back_pieces(&self, mut pieces: Vec<SharedBytes>) {
        pieces.clear();
        self.spare_pieces.borrow_mut().push(pieces);
    }

    pub(crate) fn take_part(&self) -> Box<ShardPart> {
        self.spare_parts.borrow_mut().pop().unwrap_or_default()
    }

    /// Takes a reusable buffer that another shard fills with its part of a fetch response. When a
    /// parked fetch is read again, such buffers travel only towards this shard and would accumulate
    /// here, so a surplus one is sent along.
    pub(crate) fn take_part_to_send(&self) -> Box<ShardPart> {
        const KEPT: usize = 8;
        let mut part = self.take_part();
        let mut spare = self.spare_parts.borrow_mut();
        if spare.len() > KEPT {
            part.others.extend(spare.pop());
        }
        part
    }

    /// Keeps these buffers for a shard's part of a fetch response, and the buffers nested in them,
    /// for reuse.
    pub(crate) fn recycle_parts(&self, parts: impl IntoIterator<Item = Box<ShardPart>>) {
        for mut part in parts {
            self.recycle_parts(part.others.drain(..));
            part.clear();
            self.spare_parts.borrow_mut().push(part);
        }
    }
}
