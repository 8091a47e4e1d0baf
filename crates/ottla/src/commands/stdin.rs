//! Standard input as text.

use std::io::{self, BufRead};

use ottla_protocol::text::{Decoder, Encoding, Position};

/// Returns the lines of standard input, each with its line end. It waits for no more input than the next line
/// needs. A line is an error if the input is unreadable, or is not text.
pub fn lines() -> impl Iterator<Item = io::Result<String>> {
    Lines::new(io::stdin().lock())
}

struct Lines<R> {
    source: R,
    /// `None` after the end of the input, or after an error.
    decoder: Option<Decoder>,
    /// The decoded text that has not been returned.
    text: String,
}

impl<R: BufRead> Lines<R> {
    fn new(source: R) -> Self {
        Self { source, decoder: Some(Decoder::new(Encoding::Utf8)), text: String::new() }
    }

    fn next_line(&mut self) -> io::Result<Option<String>> {
        // In UTF-16, the byte of a line feed is only half of a character, so a line can take several reads.
        while !self.text.contains('\n')
            && let Some(mut decoder) = self.decoder.take()
        {
            let mut bytes = Vec::new();
            self.source.read_until(b'\n', &mut bytes)?;

            if bytes.ends_with(b"\n") {
                self.text += &decoder.decode(&bytes, Position::Middle)?;
                self.decoder = Some(decoder);
            } else {
                self.text += &decoder.decode(&bytes, Position::End)?;
            }
        }

        let size = self.text.find('\n').map_or(self.text.len(), |index| index + 1);
        if size == 0 {
            return Ok(None);
        }
        Ok(Some(self.text.drain(..size).collect()))
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_line().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_same_in_each_encoding() {
        // One byte of `Ċ` in UTF-16 is that of a line feed.
        let text = "\u{feff}aĊ\r\n\nb";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect();

        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let lines: io::Result<Vec<_>> = Lines::new(&bytes[..]).collect();
            assert_eq!(lines.unwrap(), ["aĊ\r\n", "\n", "b"]);
        }
    }
}
