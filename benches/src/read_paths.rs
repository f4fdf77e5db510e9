//! The sender's CPU time for each way to serve a segment over loopback, without a broker.
#![allow(clippy::disallowed_types)]

use model::crc32c;
use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::file::{File, OpenOptions};
use runtime::page_cache::{CachedFile, NewCheck, Revocation};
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
    Verified,
    Unverified,
}

const WAYS: [(Way, &str); 5] = [
    (Way::Direct, "direct read, CRC, send"),
    (Way::Memory, "send from memory"),
    (Way::Verified, "first read: CRC, splice"),
    (Way::Verified, "reread: CRC, splice"),
    (Way::Unverified, "reread: splice"),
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
    let new_check: NewCheck = Arc::new(move || {
        let (mut crc, mut left) = (crc32c::Digest::default(), PIECE_BYTES);
        Box::new(move |bytes| {
            crc.update(bytes);
            left -= bytes.len();
            left > 0 || crc.finish() == expected
        })
    });
    let (mut pool, sends) = (ChunkPool::of_huge_pages(PIECE_BYTES, 2, 2), Revocation::default());
    for (way, name) in WAYS {
        let before = cpu_s();
        for position in positions() {
            match way {
                Way::Direct => {
                    let (read, buffer) =
                        direct.read_at(pool.take_or_grow(), position, PIECE_BYTES).await;
                    if read? < PIECE_BYTES || !new_check()(buffer.bytes()) {
                        return Err(io::Error::other("the disk returned other bytes"));
                    }
                    socket.send(&mut vec![buffer.share(0..PIECE_BYTES)]).await?;
                    pool.retire(buffer);
                }
                Way::Memory => socket.send(&mut vec![piece.share(0..PIECE_BYTES)]).await?,
                Way::Verified | Way::Unverified => {
                    let check = (way == Way::Verified).then(|| Arc::clone(&new_check));
                    let range = position..position + PIECE_BYTES as u64;
                    let range = cached.lend(range, check, &sends, || Some(Arc::default()));
                    let no_range = || io::Error::other("the file system has no direct I/O");
                    socket.send_file(&range.ok_or_else(no_range)?).await?;
                }
            }
        }
        println!("{:6.2} CPU s per GiB  {name}", cpu_s() - before);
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
