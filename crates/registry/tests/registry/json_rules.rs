//! Each rule for the evolution of JSON schemas.

use ottla_registry::schema::{Policy, SchemaType};

use crate::json_validation::DRAFT_2020;
use crate::parse;

/// Each line is a verdict, the old schema and the new one. `looser` means that the new one reads the old
/// one's data but not the reverse; `lenient` that it does so only with that policy. `NEW` declares
/// draft 2020-12.
const RULES: &str = r##"
    looser | {"maxLength":3} | {"maxLength":4}
    looser | {"maxLength":3} | {}
    looser | {"minLength":3} | {"minLength":2}
    looser | {"maximum":3} | {"maximum":4}
    looser | {"exclusiveMaximum":3} | {"maximum":3}
    looser | {"minimum":3} | {"exclusiveMinimum":2}
    looser | {"minimum":3} | {}
    looser | {"maxItems":3,"minItems":2} | {"maxItems":4,"minItems":1}
    looser | {"maxProperties":3} | {"maxProperties":4}
    looser | {"minProperties":3} | {}
    looser | {"pattern":"a"} | {}
    neither | {"pattern":"a"} | {"pattern":"b"}
    looser | {"multipleOf":6} | {"multipleOf":3}
    looser | {"multipleOf":6} | {}
    neither | {"multipleOf":6} | {"multipleOf":4}
    looser | {"uniqueItems":true} | {"uniqueItems":false}
    looser | {"required":["a","b"]} | {"required":["a"]}
    both | {"properties":{"a":{"default":1}}} | {"properties":{"a":{"default":1}},"required":["a"]}
    looser | {"dependencies":{"a":["b","c"]}} | {"dependencies":{"a":["b"]}}
    looser | {"dependencies":{"a":{"required":["b"]}}} | {}
    looser | {"type":"integer"} | {"type":"number"}
    looser | {"type":"string"} | {"type":["string","null"]}
    neither | {"type":"string"} | {"type":"integer"}
    looser | {"enum":["a"]} | {"enum":["a","b"]}
    looser | {"const":"a"} | {"type":"string"}
    looser | {"oneOf":[{"type":"string"}]} | {"oneOf":[{"type":"null"},{"type":"string"}]}
    looser | {"anyOf":[{"type":"string"}]} | {"anyOf":[{"type":"null"},{"type":"string"}]}
    looser | {"type":"string"} | {"oneOf":[{"type":"null"},{"type":"string"}]}
    both | {"type":["string","null"]} | {"oneOf":[{"type":"null"},{"type":"string"}]}
    looser | {"allOf":[{"type":"string"},{"maxLength":3}]} | {"allOf":[{"type":"string"}]}
    looser | {"not":{"type":"number"}} | {"not":{"type":"integer"}}
    looser | {"additionalProperties":false} | {"additionalProperties":true}
    looser | {"additionalProperties":{"type":"integer"}} | {"additionalProperties":{"type":"number"}}
    looser | {"properties":{"a":{"type":"integer"}}} | {"properties":{"a":{"type":"number"}}}
    looser | {"properties":{"a":{"type":"string"}}} | {}
    lenient | {} | {"properties":{"a":{"type":"string"}}}
    both | {} | {"properties":{"a":{}}}
    looser | {"additionalProperties":false} | {"additionalProperties":false,"properties":{"a":{"type":"string"}}}
    lenient | {"additionalProperties":false,"properties":{"a":{}}} | {"additionalProperties":false}
    neither | {"additionalProperties":false} | {"additionalProperties":false,"properties":{"a":{}},"required":["a"]}
    looser | {"additionalProperties":{"type":"integer"}} | {"additionalProperties":{"type":"integer"},"properties":{"a":{"type":"number"}}}
    neither | {"additionalProperties":{"type":"integer"}} | {"additionalProperties":{"type":"integer"},"properties":{"a":{"type":"string"}}}
    both | {"patternProperties":{"^a":{"type":"null"}}} | {"patternProperties":{"^a":{"type":"null"}},"properties":{"ab":{"type":"null"}}}
    stricter | {"patternProperties":{"^a":{"type":"null"}}} | {"patternProperties":{"^a":{"type":"null"}},"properties":{"ab":{"type":"string"}}}
    looser | {"items":{"type":"integer"}} | {"items":{"type":"number"}}
    looser | {"items":[{},{"type":"string"}]} | {"items":[{}]}
    both | {"items":[{}]} | {"items":[{},{}]}
    looser | {"items":[{}],"additionalItems":false} | {"items":[{},{"type":"string"}],"additionalItems":false}
    looser | {"items":[{}],"additionalItems":{"type":"integer"}} | {"items":[{},{"type":"number"}],"additionalItems":{"type":"integer"}}
    both | {"title":"a","description":"b"} | {"title":"c"}
    looser | {"properties":{"n":{"$ref":"#"},"v":{"type":"integer"}}} | {"properties":{"n":{"$ref":"#"},"v":{"type":"number"}}}
    both | {"items":{"type":"null"}} | {"items":{"$ref":"#/definitions/n"},"definitions":{"n":{"type":"null"}}}
    looser | {"maximum":9007199254740992} | {"maximum":9007199254740993}
    looser | {"multipleOf":0.3} | {"multipleOf":0.1}
    neither | {"multipleOf":1.0000000001} | {"multipleOf":1}
    both | {"enum":[1.0]} | {"enum":[1]}
    neither | {"type":"null"} | {"type":["null","string"],"enum":["a"]}
    neither | {"oneOf":[{"properties":{"a":{"type":"string"}}}]} | {"oneOf":[{"properties":{"a":{"type":"null"}}}]}
    neither | {"allOf":[{"properties":{"a":{"type":"string"}}}]} | {"allOf":[{"properties":{"a":{"type":"null"}}}]}
    neither | {"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}]} | {"anyOf":[{"properties":{"a":{"const":2}}},{"properties":{"b":{"const":1}}}]}
    lenient | {"anyOf":[{"properties":{"a":{"const":1}}},{"type":"null"}]} | {"anyOf":[{"properties":{"a":{"const":1},"b":{"const":1}}},{"type":"null"}]}
    stricter | {"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}]} | {"anyOf":[{"properties":{"a":{"const":1}}}]}
    neither | {"additionalProperties":false,"properties":{"a":{}},"required":["a"]} | {"additionalProperties":false}
    stricter | {"anyOf":[{"type":"integer"},{"type":"number"}]} | {"oneOf":[{"type":"integer"},{"type":"number"}]}
    neither | {"anyOf":[{"properties":{"a":{"type":"string"},"b":{"type":"string"}},"additionalProperties":false},{"properties":{"b":{"type":"string"},"c":{"type":"string"}},"additionalProperties":false}]} | {"anyOf":[{"properties":{"a":{"type":"integer"}},"additionalProperties":false},{"properties":{"b":{"type":"string"},"c":{"type":"string"}},"additionalProperties":false}]}
    lenient | {"anyOf":[{"properties":{"a":{"type":"string"},"b":{"type":"string"}},"additionalProperties":false},{"properties":{"b":{"type":"string"},"c":{"type":"string"}},"additionalProperties":false}]} | {"anyOf":[{"properties":{"a":{"type":"string"}},"additionalProperties":false},{"properties":{"b":{"type":"string"},"c":{"type":"string"}},"additionalProperties":false}]}
    lenient | {"anyOf":[{"properties":{"k":{"const":1},"a":{"type":"string"}},"additionalProperties":false},{"properties":{"k":{"const":2}},"additionalProperties":false}]} | {"anyOf":[{"properties":{"k":{"const":1}},"additionalProperties":false},{"properties":{"k":{"const":2}},"additionalProperties":false}]}
    stricter | {"type":"number"} | {"oneOf":[{"type":"integer"},{"type":"number"}]}
    stricter | {"type":"object","required":["a","b"]} | {"type":"object","required":["a","b"],"oneOf":[{"required":["a"]},{"required":["b"]}]}
    stricter | {"type":"string"} | {"oneOf":[{"type":"string"},{"const":"a"}]}
    looser | {"type":"object","properties":{"k":{"const":1}},"required":["k"]} | {"oneOf":[{"type":"object","properties":{"k":{"const":1}},"required":["k"]},{"type":"object","properties":{"k":{"const":2}},"required":["k"]}]}
    looser | {"properties":{"k":{"const":1}},"required":["k"]} | {"oneOf":[{"properties":{"k":{"const":1}},"required":["k"]},{"properties":{"k":{"const":2}},"required":["k"]}]}
    looser | {"type":"null"} | {"oneOf":[{"type":"null"},{"anyOf":[{"type":"string"},{"type":"array"}]}]}
    both | {"type":"string","format":"date"} | {"type":"string","oneOf":[{"format":"date"},{"format":"time"}]}
    both | {"anyOf":[{"type":"null"},{"type":"number"}]} | {"oneOf":[{"type":"null"},{"type":"number"}]}
    lenient | {"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}]} | {"properties":{"a":{"const":1}},"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}]}
    neither | {"anyOf":[{"properties":{"a":{"const":1}}},{"required":["b"]}]} | {"properties":{"a":{"const":2}},"anyOf":[{},{"required":["b"]}]}
    stricter | {"not":{"properties":{"a":{"const":1}}}} | {"not":{}}
    neither | {"properties":{"a":{"const":2}},"additionalProperties":false} | {"properties":{"a":{"const":2}},"patternProperties":{"^a":{"const":1}},"additionalProperties":false}
    looser | {"if":{"required":["a"]},"then":{"required":["b","c"]}} | {"if":{"required":["a"]},"then":{"required":["b"]}}
    looser | {NEW,"unevaluatedProperties":false} | {NEW,"unevaluatedProperties":false,"properties":{"a":{"const":1}}}
    looser | {NEW,"unevaluatedProperties":false} | {NEW,"unevaluatedProperties":false,"allOf":[{"properties":{"a":{}}}]}
    looser | {NEW,"unevaluatedProperties":false,"anyOf":[{"properties":{"a":{}}}]} | {NEW,"unevaluatedProperties":false,"anyOf":[{"properties":{"a":{},"b":{"const":1}}}]}
    both | {NEW,"unevaluatedProperties":false,"properties":{"a":{}}} | {"additionalProperties":false,"properties":{"a":{}}}
    looser | {NEW,"unevaluatedItems":false,"prefixItems":[{}]} | {NEW,"unevaluatedItems":false,"prefixItems":[{},{"const":1}]}
    neither | {"prefixItems":[{"type":"string"}]} | {"prefixItems":[{"type":"integer"}]}
    looser | {"unevaluatedProperties":false} | {}
    looser | {NEW,"contains":{"const":1}} | {NEW,"contains":{"const":1},"minContains":0}
    neither | {NEW,"contains":{"const":1},"maxContains":1} | {NEW,"contains":{"enum":[1,2]},"maxContains":1}"##;

#[test]
fn each_change_has_its_verdict_in_both_directions() {
    for line in RULES.trim().lines() {
        let [verdict, old, new] = Vec::from_iter(line.split('|').map(str::trim)).try_into().unwrap();
        let [old, new] =
            [old, new].map(|text| parse(SchemaType::Json, &text.replace("NEW", DRAFT_2020)).unwrap());
        let reads = |reader: &ottla_registry::schema::Parsed, writer, policy| {
            reader.read_problems(writer, policy).unwrap().is_empty()
        };
        let actual = match (reads(&new, &old, Policy::Strict), reads(&old, &new, Policy::Strict)) {
            (true, true) => "both",
            (true, false) => "looser",
            (false, _) if reads(&new, &old, Policy::Lenient) => "lenient",
            (false, true) => "stricter",
            (false, false) => "neither",
        };
        assert_eq!(actual, verdict, "{line}");
        assert!(reads(&new, &new, Policy::Strict), "{line}");
    }
}

#[test]
fn proof_that_relies_on_a_refuted_claim_is_forgotten() {
    // The comparison of `a` fails within the union, after it has proved `b` by assuming `a`.
    let template = r##"{
        "properties": {"x": {"$ref":"#/$defs/x"}, "y": {"$ref":"#/$defs/b"}},
        "$defs": {
            "x": {"anyOf": [{"$ref":"#/$defs/a"}, {}]},
            "a": {"properties": {"p": {"properties": {"b": {"$ref":"#/$defs/b"}, "v": {"type":"TYPE"}}}}},
            "b": {"properties": {"a": {"$ref":"#/$defs/a"}}}
        }
    }"##;
    let writer = template.replace("TYPE", "string").replace("$defs/x", "$defs/a");
    let writer = parse(SchemaType::Json, &writer).unwrap();
    let reader = parse(SchemaType::Json, &template.replace("TYPE", "null")).unwrap();

    assert!(!reader.read_problems(&writer, Policy::Strict).unwrap().is_empty());
}
