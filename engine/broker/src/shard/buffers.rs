//! The buffers that a shard reuses, so that a warm request allocates nothing.

use crate::fetch::shard_part::ShardPart;
use crate::shard::shard::{HEAD_CHUNK_BYTES, Shard};
use model::BatchRewriter;
use runtime::buffer::SharedBytes;

/// A larger answer's memory is given back once it is made.
const SCRATCH_BYTES_KEPT: usize = 1024 * 1024;

impl Shard {
    /// Memory to change the batches of a request in.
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

    /// Encodes a response head with `encode` and returns it as bytes that can be sent; the memory
    /// is used again.
    pub(crate) fn encode_head(&self, encode: impl FnOnce(&mut Vec<u8>)) -> SharedBytes {
        let mut scratch = self.scratch.borrow_mut();
        scratch.clear();
        encode(&mut scratch);
        let kept = self.keep(&scratch);
        // Of one large answer not for ever.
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

    pub(crate) fn take_share(&self) -> Box<ShardPart> {
        self.spare_shares.borrow_mut().pop().unwrap_or_default()
    }

    /// A share for another shard to fill. Refreshed shares come from there, so boxes would gather here:
    /// what is too many goes along.
    pub(crate) fn take_share_to_send(&self) -> Box<ShardPart> {
        const KEPT: usize = 8;
        let mut share = self.take_share();
        let mut spare = self.spare_shares.borrow_mut();
        if spare.len() > KEPT {
            share.others.extend(spare.pop());
        }
        share
    }

    /// Keeps shares, and those within them, for reuse.
    pub(crate) fn give_back_shares(&self, shares: impl IntoIterator<Item = Box<ShardPart>>) {
        for mut share in shares {
            self.give_back_shares(share.others.drain(..));
            share.clear();
            self.spare_shares.borrow_mut().push(share);
        }
    }
}
