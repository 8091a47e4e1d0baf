//! Splitting and joining of DER elements, for the places where the exact encoded bytes matter.

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
/// The explicit tag `[0]`.
pub(super) const CONTEXT_0: u8 = 0xa0;

/// One DER element.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// Returns the element at the start of `input`, or `None` if it is malformed.
    pub fn parse(input: &'a [u8]) -> Option<Self> {
        let (&[tag, first], rest) = input.split_first_chunk()?;

        // A length below 128 is the byte itself. Otherwise its low bits are the number of bytes that follow
        // with the length, in big-endian order.
        let (size, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (digits.iter().fold(0, |size, &digit| size << 8 | usize::from(digit)), rest)
            }
            _ => return None,
        };

        let content = rest.get(..size)?;
        Some(Self { tag, content, encoded: &input[..input.len() - rest.len() + size] })
    }

    /// Returns the elements of a constructed element, or `None` if one is malformed.
    pub fn children(&self) -> Option<Vec<Self>> {
        let mut rest = self.content;
        let mut children = Vec::new();
        while !rest.is_empty() {
            let child = Self::parse(rest)?;
            rest = &rest[child.encoded.len()..];
            children.push(child);
        }
        Some(children)
    }

    /// Returns the element at `index` of a constructed element.
    pub fn child(&self, index: usize) -> Option<Self> {
        self.children()?.get(index).copied()
    }

    /// Returns the dotted form of an element that is an OID.
    pub fn oid(&self) -> String {
        x509_parser::asn1_rs::Oid::new(self.content.into()).to_id_string()
    }
}

/// Encodes an element whose content is the concatenation of `parts`.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let digits = content.len().to_be_bytes();
    let digits = &digits[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        size @ 0..0x80 => [&[tag, size as u8][..], &content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8][..], digits, &content].concat(),
    }
}
