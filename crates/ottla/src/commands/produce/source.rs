//! Reads the files or the standard input of `ottla produce` in chunks.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use ottla_protocol::text::{Position, Transcoder, has_byte_order_mark};
use tokio::sync::mpsc;

use crate::cli::{InputFormat, ProduceOptions};

/// Size in bytes of the chunks in which input is read.
const READ_SIZE: usize = 256 << 10;

/// The channel for the chunks. An empty chunk marks the end of a file.
type Chunks = mpsc::Sender<anyhow::Result<Bytes>>;

/// The input of one run.
pub struct Source {
    /// Empty for standard input.
    files: Vec<PathBuf>,
    format: InputFormat,
    /// `false` if `format` is a default.
    is_format_explicit: bool,
}

impl Source {
    /// Creates the source that the options select.
    pub fn of(options: &ProduceOptions) -> Self {
        Self {
            files: options.file.clone(),
            format: options.input_format(),
            is_format_explicit: options.input.is_some(),
        }
    }

    /// Sends the chunks until the end, an error, or until the receiver is dropped. It blocks.
    pub fn read_all(&self, chunks: &Chunks) {
        let result = if self.files.is_empty() {
            self.read(io::stdin().lock(), chunks).context("cannot read standard input")
        } else {
            self.files.iter().try_for_each(|path| {
                let read = File::open(path).map_err(Into::into).and_then(|file| self.read(file, chunks));
                read.with_context(|| format!("cannot read {}", path.display()))
            })
        };
        if let Err(error) = result {
            let _ = chunks.blocking_send(Err(error));
        }
    }

    fn read(&self, mut file: impl Read, chunks: &Chunks) -> anyhow::Result<()> {
        let is_binary = self.format == InputFormat::Binary;
        let mut chunk = next_chunk(&mut file)?;

        // `--delimiter` is used for text and for binary data, which can start with the same bytes.
        ensure!(
            !is_binary || self.is_format_explicit || !has_byte_order_mark(&chunk),
            "it starts with a byte order mark: add `--input lines` if it is text, or `--input binary` to keep \
             every byte"
        );

        let mut transcoder = Transcoder::default();
        loop {
            let position = if chunk.is_empty() { Position::End } else { Position::Middle };
            if !is_binary {
                chunk = transcoder.transcode(chunk, position).map_err(|error| {
                    anyhow!("it starts with a byte order mark, but {error}, or add `--input binary`")
                })?;
            }

            // A chunk with only the mark has become empty, but is not the end.
            if !chunk.is_empty() || position == Position::End {
                let is_received = chunks.blocking_send(Ok(chunk)).is_ok();
                if !is_received || position == Position::End {
                    return Ok(());
                }
            }
            chunk = next_chunk(&mut file)?;
        }
    }
}

/// Returns the bytes that are available, or none at the end of `file`.
fn next_chunk(file: &mut impl Read) -> io::Result<Bytes> {
    let mut chunk = vec![0; READ_SIZE];
    loop {
        match file.read(&mut chunk) {
            Ok(size) => {
                chunk.truncate(size);
                return Ok(chunk.into());
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
