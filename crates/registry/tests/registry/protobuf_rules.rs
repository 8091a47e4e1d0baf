//! Each rule for the evolution of Protobuf schemas, and the printer.

use ottla_registry::schema::{Policy, SchemaType, Source};

use crate::parse;

/// Each line is `allowed` or `refused`, the old body of the message `M`, and the new one.
const FIELD_RULES: &str = "
    allowed | int32 a = 1; | int32 a = 1; string b = 2;
    allowed | int32 a = 1; string b = 2; | int32 a = 1;
    allowed | int32 a = 1; | int32 renamed = 1;
    allowed | int32 a = 1; | int32 a = 1; message Added {} enum E { A = 0; }
    allowed | enum E { A = 0; } |
    allowed | enum E { A = 0; B = 1; } E e = 1; | enum E { A = 0; C = 2; } E e = 1;
    allowed | | oneof o { int32 a = 1; int32 b = 2; }
    allowed | oneof o { int32 a = 1; int32 b = 2; } |
    allowed | oneof o { int32 a = 1; } | oneof o { int32 a = 1; int32 b = 2; }
    allowed | int32 a = 1; int32 b = 2; | oneof o { int32 a = 1; int32 c = 3; } int32 b = 2;
    allowed | int32 a = 1; int64 b = 2; uint32 c = 3; uint64 d = 4; | int64 a = 1; uint32 b = 2; uint64 c = 3; bool d = 4;
    allowed | enum E { A = 0; } E a = 1; bool b = 2; | enum E { A = 0; } int32 a = 1; E b = 2;
    allowed | sint32 a = 1; string b = 2; fixed32 c = 3; | sint64 a = 1; bytes b = 2; sfixed32 c = 3;
    allowed | fixed64 a = 1; | sfixed64 a = 1;
    allowed | string a = 1; repeated bytes b = 2; | repeated string a = 1; bytes b = 2;
    allowed | int32 a = 1; int32 b = 2; | optional int32 a = 1; optional int32 b = 2;
    allowed | map<string, int32> a = 1; | map<string, int64> renamed = 1;
    refused | message Inner {} |
    refused | int32 a = 1; | sint32 a = 1;
    refused | int32 a = 1; | string a = 1;
    refused | fixed32 a = 1; | fixed64 a = 1;
    refused | float a = 1; | double a = 1;
    refused | bytes a = 1; | M a = 1;
    refused | message A {} message B {} A a = 1; | message A {} message B {} B a = 1;
    refused | message A { int32 x = 1; } | message A { string x = 1; }
    refused | map<string, int32> a = 1; | map<string, string> a = 1;
    refused | int32 a = 1; | repeated int32 a = 1;
    refused | repeated double a = 1; | double a = 1;
    refused | oneof o { int32 a = 1; int32 b = 2; } | oneof o { int32 a = 1; }
    refused | int32 a = 1; int32 b = 2; | oneof o { int32 a = 1; int32 b = 2; }
    refused | oneof o { int32 a = 1; } int32 b = 2; | oneof o { int32 a = 1; int32 b = 2; }";

/// The same for whole files, in proto2.
const FILE_RULES: &str = "
    allowed | message A {} | message A {} message B {}
    refused | message A {} message B {} | message A {}
    refused | package a; message A {} | package b; message A {}
    allowed | message A { required int32 a = 1; } | message A { required int32 a = 1; optional int32 b = 2; }
    allowed | message A { extensions 5; } extend A { optional string x = 5; } | message A { extensions 5; } extend A { optional bytes x = 5; }
    allowed | message A { extensions 5; } extend A { optional string x = 5; } | message A {}
    refused | message A { extensions 5; } extend A { optional string x = 5; } | message A { extensions 5; } extend A { optional double x = 5; }
    refused | message A { extensions 5; } extend A { optional string x = 5; } | message A { optional double x = 5; }
    refused | message A { optional string x = 5; } | message A { extensions 5; } extend A { optional double x = 5; }
    refused | message A {} | message A { required int32 a = 1; }
    refused | message A { required int32 a = 1; } | message A {}";

#[test]
fn each_change_has_its_verdict() {
    for (rules, start, end) in
        [(FIELD_RULES, "syntax = 'proto3'; message M {", "}"), (FILE_RULES, "syntax = 'proto2';", "")]
    {
        for line in rules.trim().lines() {
            let [verdict, old, new] = Vec::from_iter(line.split('|').map(str::trim)).try_into().unwrap();
            let [old, new] =
                [old, new].map(|body| parse(SchemaType::Protobuf, &format!("{start}{body}{end}")).unwrap());
            let problems = new.read_problems(&old, Policy::Strict).unwrap();
            assert_eq!(problems.is_empty(), verdict == "allowed", "{line}: {problems:?}");
        }
    }
}

#[test]
fn file_that_passes_on_an_import_is_compared_by_its_messages() {
    let passing_on = |imported: &str| {
        let mut source = Source::new(SchemaType::Protobuf, "import public 'd';");
        source.imports = vec![("d".to_owned(), imported.into())];
        source.parse().unwrap()
    };
    let old = passing_on("message M { optional string a = 1; }");
    let is_allowed = |new| passing_on(new).read_problems(&old, Policy::Strict).unwrap().is_empty();

    assert!(is_allowed("message M { optional bytes a = 1; }"));
    assert!(!is_allowed("message M { optional double a = 1; }"));
    assert!(!is_allowed("message Other { optional string a = 1; }"));
}

#[test]
fn text_survives_the_serialized_form() {
    let texts = [
        r#"syntax = "proto3";
package shop.v1;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.\"shop\"";

message Order {
  reserved 7, 10 to 20;
  reserved "old";
  message First {
  }
  message Line {
    Order parent = 1;
  }
  map<string, Line> lines = 1;
  optional int32 count = 2 [deprecated = true, json_name = "n"];
  oneof payment {
    string card = 3 [(confluent.field_meta) = { tags: ["PII"] }];
    Status status = 4;
  }
  repeated google.protobuf.Timestamp times = 5;
}
enum Status {
  option allow_alias = true;
  NEW = 0;
  OPEN = 0;
}
service Shop {
  rpc Watch (Order) returns (stream Order.Line);
}
"#,
        r#"syntax = "proto2";

message Old {
  extensions 100 to max;
  required string name = 1 [default = "a\"b"];
  optional bytes data = 2 [default = "\001x"];
  repeated int32 list = 3 [packed = true];
  repeated group Item = 4 {
    optional double weight = 5 [default = -inf];
  }
}
extend Old {
  optional int32 extra = 100;
}
"#,
    ];
    for text in texts {
        let parsed = parse(SchemaType::Protobuf, text).unwrap();
        assert_eq!(parsed.text().unwrap(), text);
        assert_eq!(parse(SchemaType::Protobuf, &parsed.serialized().unwrap()).unwrap().text().unwrap(), text);
    }
}

#[test]
fn name_that_a_nested_type_hides_stays_qualified() {
    let parsed =
        parse(SchemaType::Protobuf, "syntax = 'proto3'; message A {} message B { message A {} .A a = 1; }");
    assert!(parsed.unwrap().text().unwrap().contains("  .A a = 1;"));
}
