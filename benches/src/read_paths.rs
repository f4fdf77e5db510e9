//! The sender's CPU time for each way to serve a segment over loopback, without a broker.
#![allow(clippy::disallowed_types)]

use model::crc32c;
use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::file::{File, OpenOptions};
use runtime::page_cache::{CachedFile, Check};
use runtime::socket::{Listener, Socket};
use runtime::{Io, Runtime, fs};
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PIECE_BYTES: usize = 1 << 20;
const PIECES: u64 = 1024;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// A directory on the disk to measure
    #[arg(required_unless_present = "receive")]
    dir: Option<PathBuf>,
    /// The number of interleaved rounds
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Be the receiver, which is another process so that its CPU time does not count
    #[arg(long, hide = true)]
    receive: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq)]
enum Way {
    Direct,
    Memory,
    Cold,
    Warm,
}

const WAYS: [(Way, &str); 4] = [
    (Way::Direct, "direct read, CRC, send"),
    (Way::Memory, "send from memory"),
    (Way::Cold, "read through the page cache, CRC, splice"),
    (Way::Warm, "splice of verified pages"),
];

fn positions() -> impl Iterator<Item = u64> {
    (0..PIECES).map(|piece| piece * PIECE_BYTES as u64)
}

fn cpu_s() -> f64 {
    let used = runtime::process::usage(std::process::id()).unwrap_or_default();
    used.user_s + used.system_s
}

async fn round(path: &Path, socket: &Socket) -> io::Result<()> {
    // A new file is not in the page cache.
    let (direct, mut piece) = (File::create(path, true).await?, ChunkWriter::to_fill(PIECE_BYTES));
    piece.append(&vec![7; PIECE_BYTES]);
    for position in positions() {
        direct.write_at(&mut vec![piece.disk_range(0..PIECE_BYTES)], position, false).await?;
    }
    let direct = File::open(path, OpenOptions { direct: true, ..OpenOptions::default() })?;
    let (cached, expected) = (CachedFile::open(path, true)?, crc32c::checksum(piece.bytes()));
    let check: Check = Arc::new(move |bytes| crc32c::checksum(bytes) == expected);
    let mut pool = ChunkPool::of_huge_pages(PIECE_BYTES, 2, 2);
    for (way, name) in WAYS {
        let (before, mut is_evicted) = (cpu_s(), false);
        for position in positions() {
            let (range, into) = (position..position + PIECE_BYTES as u64, pool.take_or_grow());
            let (read, buffer) = match way {
                Way::Direct => direct.read_at(into, position, PIECE_BYTES).await,
                Way::Cold => cached.read_at(into, position, PIECE_BYTES).await,
                Way::Memory | Way::Warm => (Ok(0), into),
            };
            if read? > 0 && !check(buffer.bytes()) {
                return Err(io::Error::other("the disk returned other bytes"));
            }
            if way == Way::Cold {
                cached.mark_verified(range.clone());
            }
            match way {
                Way::Direct => socket.send(&mut vec![buffer.share(0..PIECE_BYTES)]).await?,
                Way::Memory => socket.send(&mut vec![piece.share(0..PIECE_BYTES)]).await?,
                Way::Cold | Way::Warm => match cached.lend(range, &check) {
                    Some(range) => socket.send_file(&range).await?,
                    None => is_evicted = true,
                },
            }
            pool.retire(buffer);
        }
        match is_evicted {
            true => println!("     - the kernel evicted pages  {name}"),
            false => println!("{:6.2} CPU s per GiB  {name}", cpu_s() - before),
        }
    }
    fs::remove_file(path)
}

pub(crate) fn run(Args { dir, rounds, receive }: Args) -> io::Result<()> {
    if let Some(address) = receive {
        let (mut stream, mut buffer) = (TcpStream::connect(address)?, vec![0; PIECE_BYTES]);
        while stream.read(&mut buffer)? > 0 {}
        return Ok(());
    }
    let dir = fs::TemporaryDir::new(&dir.unwrap_or_default(), "read-paths")?;
    let body = async {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), false)?;
        let mut command = std::process::Command::new(std::env::current_exe()?);
        let receive = format!("--receive={}", listener.local_address()?);
        let mut receiver = command.args(["read-paths", &receive]).spawn()?;
        let socket = listener.accept().await?;
        for _ in 0..rounds {
            round(&dir.path().join("segment"), &socket).await?;
        }
        drop(socket);
        receiver.wait().map(drop)
    };
    let runtime = Runtime::new(Io::Host).map_err(io::Error::other)?;
    runtime.block_on(body).expect("only a simulation stops")
}
