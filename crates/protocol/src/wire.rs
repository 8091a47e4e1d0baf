//! Kafka's primitive encodings: a reader for untrusted input, and a writer.
//!
//! Numbers are big-endian. Strings, bytes and arrays have a length prefix. In the classic encoding it is an
//! i16 or i32 (negative means null). In the compact encoding of flexible versions it is an unsigned varint of
//! length + 1 (0 means null). Flexible structs end with tagged fields. Source: KIP-482; Kafka
//! `ByteBufferAccessor`, `ByteUtils`.

mod error;
mod reader;
mod writer;

pub use error::DecodeError;
pub use reader::{ARRAY_ELEMENTS_MAX, Footprint, Reader, STRING_BYTES_MAX, TAGGED_FIELDS_MAX, TaggedField};
pub use writer::{TaggedFieldStart, Writer};

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// Returns the bytes that `write` produces.
    fn written(write: impl Fn(&mut Writer)) -> Vec<u8> {
        let mut writer = Writer::new();
        write(&mut writer);
        writer.into_vec()
    }

    fn flexible(bytes: &[u8]) -> Reader<'_> {
        let mut reader = Reader::new(bytes);
        reader.set_flexible(true);
        reader
    }

    #[test]
    fn varints_match_kafka_and_round_trip() {
        for (value, bytes) in [
            (0, &[0][..]),
            (127, &[0x7f]),
            (128, &[0x80, 0x01]),
            (300, &[0xac, 0x02]),
            (u32::MAX, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            assert_eq!(written(|writer| writer.unsigned_varint(value)), bytes);
            assert_eq!(Reader::new(bytes).unsigned_varint(), Ok(value));
        }
        for value in [0, -1, 1, 63, -64, 64, i32::MAX, i32::MIN] {
            assert_eq!(Reader::new(&written(|writer| writer.varint(value))).varint(), Ok(value));
        }
        for value in [0, -1, 1, i64::MAX, i64::MIN] {
            assert_eq!(Reader::new(&written(|writer| writer.varlong(value))).varlong(), Ok(value));
        }
    }

    #[test]
    fn overlong_varints_are_rejected() {
        let error = DecodeError::VarintTooLong { position: 0 };
        assert_eq!(Reader::new(&[0xff; 20]).unsigned_varint(), Err(error));
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x10]).unsigned_varint(), Err(error));
        assert_eq!(Reader::new(&[0xff; 20]).unsigned_varlong(), Err(error));
        let mut ten = [0xff; 10];
        ten[9] = 0x02;
        assert_eq!(Reader::new(&ten).varlong(), Err(error));
        let truncated = DecodeError::Truncated { position: 1, needed: 1, remaining: 0 };
        assert_eq!(Reader::new(&[0x80]).unsigned_varint(), Err(truncated));
    }

    #[test]
    fn strings_use_classic_or_compact_encoding() {
        for (is_flexible, text, bytes) in [
            (false, Some("ab"), &[0, 2, b'a', b'b'][..]),
            (false, None, &[0xff, 0xff]),
            (true, Some("ab"), &[3, b'a', b'b']),
            (true, Some(""), &[1]),
            (true, None, &[0]),
        ] {
            let written = written(|writer| {
                writer.set_flexible(is_flexible);
                writer.nullable_string(text);
            });
            assert_eq!(written, bytes);
            let mut reader = Reader::new(bytes);
            reader.set_flexible(is_flexible);
            assert_eq!(reader.nullable_str(), Ok(text.map(Into::into)));
        }
    }

    #[test]
    fn invalid_strings_are_rejected() {
        assert_eq!(flexible(&[0]).string(), Err(DecodeError::UnexpectedNull { position: 0 }));
        let truncated = DecodeError::Truncated { position: 1, needed: 2, remaining: 1 };
        assert_eq!(flexible(b"\x03a").string(), Err(truncated));
        let long = written(|writer| {
            writer.unsigned_varint(0x8001);
            writer.raw(&[b'a'; 0x8000]);
        });
        let error = DecodeError::StringTooLong { position: 0, length: 0x8000 };
        assert_eq!(flexible(&long).string(), Err(error));
    }

    #[test]
    fn overlong_string_is_truncated_at_char_boundary() {
        let long = format!("a{}", "é".repeat(0x4000));
        for is_flexible in [false, true] {
            let bytes = written(|writer| {
                writer.set_flexible(is_flexible);
                writer.string(&long);
            });
            let mut reader = Reader::new(&bytes);
            reader.set_flexible(is_flexible);
            assert_eq!(reader.str(), Ok(long[..0x7fff].into()));
        }
    }

    #[test]
    fn shared_bytes_are_not_copied() {
        let backing = Bytes::from_static(&[0, 0, 0, 2, 7, 8]);
        let bytes = Reader::shared(&backing).bytes().unwrap();
        assert_eq!((bytes.as_ptr(), &bytes[..]), (backing[4..].as_ptr(), &[7, 8][..]));
        assert_eq!(Reader::new(&backing).bytes().unwrap(), bytes);
    }

    #[test]
    fn forged_array_counts_are_rejected() {
        let i32s = |bytes: &[u8]| Reader::new(bytes).i32_array();
        let count = i32::MAX as usize;
        assert_eq!(i32s(&[0x7f, 0xff, 0xff, 0xff]), Err(DecodeError::TooManyElements { position: 0, count }));
        assert_eq!(i32s(&[0xff, 0xff, 0xff, 0xfe]), Err(DecodeError::UnexpectedNull { position: 0 }));
        let truncated = DecodeError::Truncated { position: 4, needed: 12, remaining: 11 };
        assert_eq!(i32s(&[&[0, 0, 0, 3][..], &[0; 11]].concat()), Err(truncated));
        assert_eq!(i32s(&[&[0, 0, 0, 3][..], &[0; 12]].concat()), Ok(vec![0; 3]));
        let many = [&1_000_001i32.to_be_bytes()[..], &vec![0; 1_000_001]].concat();
        let error = DecodeError::TooManyElements { position: 0, count: 1_000_001 };
        assert_eq!(Reader::new(&many).i8_array(), Err(error));
        assert_eq!(Reader::new(&many).trusted().i8_array(), Ok(vec![0; 1_000_001]));
    }

    #[test]
    fn every_negative_length_is_null() {
        assert_eq!(Reader::new(&[0xff, 0xfe]).nullable_string(), Ok(None));
        assert_eq!(Reader::new(&[0x80, 0, 0, 0]).nullable_i32_array(), Ok(None));
    }

    #[test]
    fn malformed_utf8_is_replaced_as_java_does() {
        for (bytes, text) in [
            (&b"caf\xe9"[..], "caf\u{fffd}"),
            (b"\x08\x96\xff", "\x08\u{fffd}\u{fffd}"),
            (b"\xe2\x82a\xc3\xa9", "\u{fffd}aé"),
            (b"a\xed\xa0\xbd\xed\xb8\x80b", "a\u{fffd}\u{fffd}b"),
            (b"\xed\xa0a", "\u{fffd}a"),
        ] {
            let encoded = [&[0, bytes.len() as u8][..], bytes].concat();
            assert_eq!(Reader::new(&encoded).string(), Ok(text.to_owned()));
        }
    }

    #[test]
    fn string_that_outgrows_the_limit_by_replacement_is_rejected() {
        let read =
            |count: u16| Reader::new(&[&count.to_be_bytes(), &*vec![0xff; count.into()]].concat()).string();
        assert_eq!(read(10_922).unwrap().len(), STRING_BYTES_MAX - 1);
        assert_eq!(read(10_923), Err(DecodeError::StringTooLong { position: 0, length: 32_769 }));
    }

    #[test]
    fn many_short_names_fit_the_budget() {
        for name in ["", "a", "group-12345"] {
            let names = vec![name.to_owned(); 300_000];
            let bytes = written(|writer| {
                writer.set_flexible(true);
                writer.string_array(&names);
            });
            assert_eq!(flexible(&bytes).string_array().map(|read| read == names), Ok(true));
        }
    }

    #[test]
    fn forged_count_of_large_structs_exhausts_the_budget_before_allocating() {
        let bytes = [&60_000i32.to_be_bytes()[..], &vec![0; 60_000]].concat();
        let decoded = Reader::new(&bytes).array(0, |reader, _| Ok([reader.i64()?; 16]));
        assert!(matches!(decoded, Err(DecodeError::OverBudget { position: 4, .. })));
    }

    #[test]
    fn element_limit_applies_to_the_sum_of_all_arrays() {
        let bytes = written(|writer| (0..2).for_each(|_| writer.i8_array(&vec![0; 600_000])));
        let mut reader = Reader::new(&bytes);
        assert!(reader.i8_array().is_ok());
        let error = DecodeError::TooManyElements { position: 600_004, count: 1_200_000 };
        assert_eq!(reader.i8_array(), Err(error));
    }

    #[test]
    fn footprint_counts_a_string_once_for_each_nested_element() {
        let bytes = written(|writer| {
            writer.string("group");
            writer.array(0, &[("ab", 3), ("wxyz", 10)], |(name, count), writer, _| {
                writer.i32_array(&vec![0; *count]);
                writer.string(name);
            });
        });
        let measured = Reader::measure(&bytes, |reader| {
            reader.string()?;
            reader.array(0, |reader, _| Ok((reader.i32_array()?, reader.string()?)))
        });
        let repeated_text_bytes = 5 * 15 + 2 * 3 + 4 * 10;
        assert_eq!(measured, Ok(Footprint { elements: 15, text_bytes: 11, repeated_text_bytes }));
    }

    #[test]
    fn tagged_fields_are_skipped_or_must_match_declared_size() {
        // Two tagged fields (tag 1 with two bytes, tag 300 with none), then one byte of the next value.
        let bytes = [2, 1, 2, 7, 8, 0xac, 0x02, 0, 9];
        let mut reader = flexible(&bytes);
        assert_eq!(reader.skip_tagged_fields(), Ok(()));
        assert_eq!(reader.rest(), [9]);
        let mut reader = flexible(&bytes[1..]);
        let field = reader.tagged_field().unwrap();
        reader.i8().unwrap();
        assert_eq!(
            reader.end_tagged_field(&field),
            Err(DecodeError::TaggedFieldSize { position: 3, tag: 1 })
        );
        let beyond = DecodeError::Truncated { position: 3, needed: 9, remaining: 1 };
        assert_eq!(flexible(&[1, 1, 9, 0]).skip_tagged_fields(), Err(beyond));
        assert_eq!(Reader::new(&bytes).skip_tagged_fields(), Ok(()), "the classic form has none");
    }

    #[test]
    fn tagged_field_size_prefix_grows_as_needed() {
        for size in [0, 1, 127, 128, 20_000] {
            let bytes = written(|writer| {
                let start = writer.begin_tagged_field(5);
                writer.raw(&vec![7; size]);
                writer.end_tagged_field(start);
            });
            let mut reader = flexible(&bytes);
            let field = reader.tagged_field().unwrap();
            assert_eq!((field.tag, reader.raw(size).map(<[u8]>::len)), (5, Ok(size)));
            assert_eq!((reader.end_tagged_field(&field), reader.finish()), (Ok(()), Ok(())));
        }
    }
}
