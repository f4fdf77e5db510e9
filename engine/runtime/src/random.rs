//! Random numbers from the kernel, or from the seed under simulation.
#![allow(unsafe_code)]

pub use crate::generator::Random;
use crate::thread_core::{Backend, try_with_core};

/// Returns 64 random bits from the kernel, or from the seeded generator under simulation.
#[must_use]
pub fn seed() -> u64 {
    let simulated = try_with_core(|core| match &mut *core.backend.borrow_mut() {
        Backend::Ring(_) | Backend::Epoll(_) => None,
        Backend::Simulated(simulation) => Some(simulation.random()),
    });
    simulated.flatten().unwrap_or_else(|| {
        let mut bytes = [0u8; 8];
        // SAFETY: the pointer and length describe `bytes`, which is valid for the call to write.
        let got = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
        assert_eq!(got, 8, "getrandom gives 8 bytes on every supported kernel");
        u64::from_ne_bytes(bytes)
    })
}

/// The generator and the number of runs of a fuzz test, from `WEIR_SEED` and `WEIR_FUZZ_RUNS`.
#[must_use]
pub fn for_fuzzing() -> (Random, u64) {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let seed = number("WEIR_SEED").unwrap_or(1);
    println!("WEIR_SEED={seed}");
    (Random::new(seed), number("WEIR_FUZZ_RUNS").unwrap_or(5000))
}
