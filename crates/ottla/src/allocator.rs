//! The memory allocator, jemalloc. Its options are in `.cargo/config.toml`.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A size in bytes that reaches the option `oversize_threshold`, even if that has its default.
const OVERSIZE: usize = 8 << 20;

/// Starts the background thread that returns freed memory to the system. Without it, an arena returns memory
/// only while its own threads allocate, so an idle shard or job thread keeps that of its last burst.
pub fn start_purging() {
    // The first large allocation creates the arena for all of them. That arena returns memory at once only if
    // no background thread existed then. With a delay, a growing buffer would also keep its earlier copies.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(OVERSIZE)));

    if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
        tracing::warn!(%error, "failed to start the allocator's thread; an idle node keeps freed memory");
    }
}
