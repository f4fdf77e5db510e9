/* Starts every function at a cache line, for `cargo xtask bench --compare`. Without this, the same
   checksum code can take a fifth longer in one build than in another. */
SECTIONS { .text : SUBALIGN(64) { *(.text .text.*) } } INSERT AFTER .init;
