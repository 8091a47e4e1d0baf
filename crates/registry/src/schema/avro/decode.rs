//! Avro's binary encoding, read into JSON text without building a tree.

use serde::Serialize;

use super::logical::Logical;
use super::{Avro, Node, NodeId};
use crate::schema::document::JsonText;
use crate::schema::{Fault, JsonStyle, check_depth, read_zigzag, take};

/// Maximum number of items in the arrays of a payload that take no bytes, such as nulls. Without it, ten
/// bytes could stand for 2^62 items.
const EMPTY_ITEM_COUNT_MAX: usize = 100_000;

impl Avro {
    /// Returns the payload as JSON. Without a style, it only checks the payload.
    pub fn decode(&self, payload: &[u8], style: Option<JsonStyle>) -> Result<String, Fault> {
        let mut decoder = Decoder::new(self, payload, style);

        // Confluent's serializers write no length if the whole schema is of the type bytes.
        if matches!(self.nodes[self.root], Node::Bytes) {
            decoder.print_bytes(self.root, payload);
            return decoder.out.finish();
        }

        decoder.value(self.root, 0)?;
        decoder.check_end()?;
        decoder.out.finish()
    }
}

/// A reader of one payload.
pub(super) struct Decoder<'a> {
    pub schema: &'a Avro,
    /// The rest of the payload.
    pub bytes: &'a [u8],
    /// The style of the output, or `None` if the payload is only read.
    style: Option<JsonStyle>,
    out: JsonText,
    /// Number of items so far that took no bytes. See [`EMPTY_ITEM_COUNT_MAX`].
    empty_item_count: usize,
}

impl<'a> Decoder<'a> {
    pub fn new(schema: &'a Avro, bytes: &'a [u8], style: Option<JsonStyle>) -> Self {
        Self { schema, bytes, style, out: JsonText::default(), empty_item_count: 0 }
    }

    /// Errors: the payload has more bytes.
    pub fn check_end(&self) -> Result<(), Fault> {
        if !self.bytes.is_empty() {
            return Err(Fault::new(format!("{} bytes follow the end of the data", self.bytes.len())));
        }
        Ok(())
    }

    /// Returns the next value as plain JSON. The decoder must have no style of its own.
    pub fn text_of(&mut self, node: NodeId) -> Result<String, Fault> {
        self.style = Some(JsonStyle::Plain);
        self.value(node, 0)?;

        self.style = None;
        std::mem::take(&mut self.out).finish()
    }

    /// Reads one value of the type `node`, and prints it if there is a style.
    fn value(&mut self, node: NodeId, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;
        self.out.check_size()?;

        match &self.schema.nodes[node] {
            Node::Null => self.push("null"),
            Node::Boolean => self.boolean().map(|flag| self.print(flag))?,
            Node::Int => self.int().map(|number| self.print_integer(node, number.into()))?,
            Node::Long => read_zigzag(&mut self.bytes).map(|number| self.print_integer(node, number))?,
            Node::Float => self.array().map(|bytes| self.print_float(f32::from_le_bytes(bytes)))?,
            Node::Double => self.array().map(|bytes| self.print_float(f64::from_le_bytes(bytes)))?,
            Node::String => self.string().map(|text| self.print(text))?,
            Node::Bytes => self.sized().map(|bytes| self.print_bytes(node, bytes))?,
            Node::Fixed { size, .. } => {
                take(&mut self.bytes, *size).map(|bytes| self.print_bytes(node, bytes))?
            }
            Node::Enum { symbols, .. } => self.select(symbols, "symbol").map(|symbol| self.print(symbol))?,

            Node::Array(item) => self.blocks(["[", "]"], |this, index| {
                this.value(*item, depth + 1).map_err(|fault| fault.within(index))
            })?,
            Node::Map(item) => self.blocks(["{", "}"], |this, _| {
                let key = this.string()?;
                this.member(key, *item, depth)
            })?,

            Node::Union(branches) => {
                let branch = *self.select(branches, "branch")?;

                // A branch is named as `{"branch": value}`. Null is never named.
                let is_named = self.style == Some(JsonStyle::Avro) || self.schema.is_ambiguous(branches);
                if is_named && !matches!(self.schema.nodes[branch], Node::Null) {
                    self.push("{");
                    self.member(self.schema.nodes[branch].label(), branch, depth)?;
                    self.push("}");
                } else {
                    self.value(branch, depth + 1)?;
                }
            }

            Node::Record { fields, .. } => {
                self.push("{");
                for (index, field) in fields.iter().enumerate() {
                    self.push(if index == 0 { "" } else { "," });
                    self.member(&field.name, field.node, depth)?;
                }
                self.push("}");
            }
        }
        Ok(())
    }

    fn member(&mut self, name: &str, node: NodeId, depth: usize) -> Result<(), Fault> {
        self.print(name);
        self.push(":");
        self.value(node, depth + 1).map_err(|fault| fault.within(name))
    }

    /// Reads the items of an array or a map, and prints the punctuation around them.
    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        mut item: impl FnMut(&mut Self, u64) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.push(open);
        self.items(|this, index| {
            this.push(if index == 0 { "" } else { "," });
            item(this, index)
        })?;
        self.push(close);
        Ok(())
    }

    /// Calls `item` with the index of each item of an array or a map, and returns their number.
    pub fn items(&mut self, mut item: impl FnMut(&mut Self, u64) -> Result<(), Fault>) -> Result<u64, Fault> {
        let mut index = 0;
        loop {
            // The items come in blocks, each after its count, and the count 0 ends them. A negative count is
            // followed by the block's size in bytes, which only serves to skip it.
            let count = read_zigzag(&mut self.bytes)?;
            if count == 0 {
                return Ok(index);
            }
            if count < 0 {
                let _block_size = read_zigzag(&mut self.bytes)?;
            }

            for _ in 0..count.unsigned_abs() {
                let size_before = self.bytes.len();
                item(self, index)?;
                index += 1;

                self.empty_item_count += usize::from(self.bytes.len() == size_before);
                if self.empty_item_count > EMPTY_ITEM_COUNT_MAX {
                    return Err(Fault::limit(format!("it has more than {EMPTY_ITEM_COUNT_MAX} empty items")));
                }
            }
        }
    }

    pub fn boolean(&mut self) -> Result<bool, Fault> {
        match take(&mut self.bytes, 1)? {
            [byte @ (0 | 1)] => Ok(*byte == 1),
            _ => Err(Fault::new("a boolean is neither 0 nor 1")),
        }
    }

    pub fn int(&mut self) -> Result<i32, Fault> {
        read_zigzag(&mut self.bytes)?.try_into().map_err(|_| Fault::new("an int has more than 32 bits"))
    }

    /// Reads an index, and returns that one of `items`. `what` names such an item in the error.
    pub fn select<'b, T>(&mut self, items: &'b [T], what: &str) -> Result<&'b T, Fault> {
        let index = read_zigzag(&mut self.bytes)?;
        let item = usize::try_from(index).ok().and_then(|index| items.get(index));
        item.ok_or_else(|| Fault::new(format!("there is no {what} with the index {index}")))
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        take(&mut self.bytes, N)?.try_into().map_err(Fault::new)
    }

    /// Reads a length, and then that many bytes.
    pub fn sized(&mut self) -> Result<&'a [u8], Fault> {
        let size = usize::try_from(read_zigzag(&mut self.bytes)?);
        take(&mut self.bytes, size.map_err(|_| Fault::new("a length is negative"))?)
    }

    pub fn string(&mut self) -> Result<&'a str, Fault> {
        str::from_utf8(self.sized()?).map_err(|_| Fault::new("a string is not UTF-8"))
    }

    fn push(&mut self, text: &str) {
        if self.style.is_some() {
            self.out.push(text);
        }
    }

    fn print(&mut self, value: impl Serialize) {
        if self.style.is_some() {
            self.out.print(value);
        }
    }

    fn print_float(&mut self, number: impl Serialize + Into<f64> + Copy) {
        if self.style.is_some() {
            self.out.print_float(number);
        }
    }

    fn print_integer(&mut self, node: NodeId, number: i64) {
        if let Some(Logical::Time(time_type)) = self.shown_type(node)
            && let Some(text) = time_type.format(number)
        {
            self.print(text);
        } else {
            self.print(number);
        }
    }

    /// Prints bytes as their logical type if the style shows that, and otherwise with one character for each.
    fn print_bytes(&mut self, node: NodeId, bytes: &[u8]) {
        if let Some(Logical::Binary(binary_type)) = self.shown_type(node)
            && let Some(json) = binary_type.format(bytes)
        {
            self.push(&json);
        } else if self.style.is_some() {
            self.print(bytes.iter().copied().map(char::from).collect::<String>());
        }
    }

    /// Returns the logical type of `node`, if the style shows those.
    fn shown_type(&self, node: NodeId) -> Option<Logical> {
        if self.style != Some(JsonStyle::Plain) {
            return None;
        }
        self.schema.logical_types.get(&node).copied()
    }
}
