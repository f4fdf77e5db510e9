//! Headers of requests (versions 1 and 2) and responses (versions 0 and 1).

use crate::primitives::{Reader, put_no_tags, put_string};
use crate::{ApiKey, WireError};

/// The header of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader<'a> {
    /// The API key as a number.
    pub api_code: i16,
    /// The API's version.
    pub version: i16,
    /// The id that the response echoes.
    pub correlation_id: i32,
    /// The client's name for itself, which need not be UTF-8.
    pub client_id: Option<&'a [u8]>,
}

impl<'a> RequestHeader<'a> {
    /// Decodes the header from a frame without its length prefix, and returns a reader for the
    /// body.
    ///
    /// # Errors
    /// The header is malformed, the API is unknown, or the version is not served. ApiVersions is
    /// accepted in any version, because it must always get a response (KIP-511).
    pub fn read(payload: &'a [u8]) -> Result<(ApiKey, Self, Reader<'a>), WireError> {
        let mut reader = Reader::new(payload);
        let api_code = reader.i16()?;
        let version = reader.i16()?;
        let correlation_id = reader.i32()?;
        let key = ApiKey::from_code(api_code).ok_or(WireError::UnknownApi(api_code))?;
        Self::read_rest(reader, key, api_code, version, correlation_id)
    }

    /// Like `read`, but also accepts the APIs that only controllers serve.
    ///
    /// # Errors
    /// As for `read`.
    pub fn read_at_controller(payload: &'a [u8]) -> Result<(ApiKey, Self, Reader<'a>), WireError> {
        let mut reader = Reader::new(payload);
        let (api_code, version, correlation_id) = (reader.i16()?, reader.i16()?, reader.i32()?);
        let key = ApiKey::of_controllers(api_code).ok_or(WireError::UnknownApi(api_code))?;
        Self::read_rest(reader, key, api_code, version, correlation_id)
    }

    fn read_rest(
        mut reader: Reader<'a>,
        key: ApiKey,
        api_code: i16,
        version: i16,
        correlation_id: i32,
    ) -> Result<(ApiKey, Self, Reader<'a>), WireError> {
        let api = key.api();
        let served = (api.version_min..=api.version_max).contains(&version);
        if !served && key != ApiKey::ApiVersions {
            return Err(WireError::UnsupportedVersion(api_code, version));
        }
        if !served {
            // The rest of the header has an unknown format in an unsupported version.
            let header = Self { api_code, version, correlation_id, client_id: None };
            return Ok((key, header, reader));
        }
        // Even in flexible headers the client id keeps its int16 length.
        let client_id = reader.raw_string(false)?;
        reader.skip_tags(key.is_flexible(version))?;
        Ok((key, Self { api_code, version, correlation_id, client_id }, reader))
    }
}

/// Starts a request frame in `out`: a length placeholder, which `finish_frame` fills in, and the
/// header.
pub fn begin_request(
    out: &mut Vec<u8>,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) {
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(key as i16).to_be_bytes());
    out.extend_from_slice(&version.to_be_bytes());
    out.extend_from_slice(&correlation_id.to_be_bytes());
    put_string(out, Some(client_id), false);
    put_no_tags(out, key.is_flexible(version));
}

/// Starts a response frame in `out`.
pub fn begin_response(out: &mut Vec<u8>, key: ApiKey, version: i16, correlation_id: i32) {
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&correlation_id.to_be_bytes());
    put_no_tags(out, key.has_response_header_tags(version));
}

/// Fills in the length of the frame that starts at `start`. `external_bytes` counts the payload
/// bytes that are sent with the frame but are not in `out`.
pub fn finish_frame(out: &mut [u8], start: usize, external_bytes: usize) {
    let length = out.len() - start - 4 + external_bytes;
    let length = i32::try_from(length).expect("a frame is below 2 GiB");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Decodes a response header from a frame without its length prefix. Returns the correlation id and
/// a reader for the body.
///
/// # Errors
/// The header is malformed.
pub fn read_response_header(
    payload: &[u8],
    key: ApiKey,
    version: i16,
) -> Result<(i32, Reader<'_>), WireError> {
    let mut reader = Reader::new(payload);
    let correlation_id = reader.i32()?;
    reader.skip_tags(key.has_response_header_tags(version))?;
    Ok((correlation_id, reader))
}
