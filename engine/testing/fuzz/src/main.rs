//! Coverage-guided fuzz targets. `WEIR_FUZZ_TARGET` selects one, and the arguments are libFuzzer's.
#![no_main]

mod protocol;
mod tokens;
mod web;

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("WEIR_FUZZ_TARGET").unwrap_or_default().as_str() {
        "batch" => protocol::batch,
        "crl" => transport::fuzzing::crl,
        "http" => web::message,
        "jks" | "pem" | "pkcs12" => transport::fuzzing::store,
        "jwks" => tokens::key_set,
        "jwt" => tokens::token,
        "wire" => protocol::request,
        "x509" => transport::fuzzing::path,
        other => panic!("WEIR_FUZZ_TARGET={other} names no target"),
    });

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET(bytes));
