//! The checksums with which a store verifies the body of a request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use model::crc32c;
use runtime::Slice;
use runtime::buffer::SharedBytes;

/// The header that carries `md5_of` the body.
pub const MD5_HEADER: &str = "content-md5";
/// The header that carries `crc32c_of` the body.
pub const CRC32C_HEADER: &str = "x-amz-checksum-crc32c";
const SLICE_BYTES: usize = 64 * 1024;

/// The MD5 digest in Base64.
pub fn md5_of(bytes: &[u8]) -> String {
    STANDARD.encode(Md5::digest(bytes))
}

/// The CRC-32C in Base64.
pub fn crc32c_of(bytes: &[u8]) -> String {
    STANDARD.encode(crc32c::checksum(bytes).to_be_bytes())
}

/// Returns the checksum header of a body. CRC-32C is far cheaper, but some stores ignore it.
pub(crate) async fn header_of(body: &[SharedBytes], uses_crc32c: bool) -> (&'static str, String) {
    if uses_crc32c {
        (CRC32C_HEADER, STANDARD.encode(crc32c_of_pieces(body).await.to_be_bytes()))
    } else {
        let mut digest = Md5::new();
        in_slices(body, |bytes| digest.update(bytes)).await;
        (MD5_HEADER, STANDARD.encode(digest.finalize()))
    }
}

/// Passes all bytes to `update`, and lets the other tasks of the thread run in between.
pub(crate) async fn in_slices(body: &[SharedBytes], mut update: impl FnMut(&[u8])) {
    let mut slice = Slice::begin();
    for bytes in body.iter().flat_map(|piece| piece.chunks(SLICE_BYTES)) {
        update(bytes);
        slice.yield_if_over().await;
    }
}

/// The CRC-32C of these pieces. The other tasks of the thread run meanwhile.
pub async fn crc32c_of_pieces(pieces: &[SharedBytes]) -> u32 {
    let mut digest = crc32c::Digest::default();
    in_slices(pieces, |bytes| digest.update(bytes)).await;
    digest.finish()
}
