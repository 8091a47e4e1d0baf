//! Parsing and printing of Avro schemas. The texts have `'` in place of `"`.

use ottla_registry::schema::{Fault, JsonStyle, Parsed, Policy, SchemaType, Source};
use serde_json::json;

use crate::{Registry, record};

fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(imports: &[&str], text: &str) -> Result<Parsed, Fault> {
    let mut source = Source::new(SchemaType::Avro, quoted(text));
    source.imports = imports.iter().map(|text| (String::new(), quoted(text).into())).collect();
    source.parse()
}

/// Returns a record with one field. `rest` is the field's type, and any further members.
fn holder(name: &str, rest: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{{'name':'f','type':{rest}}}]}}")
}

#[test]
fn fields_are_printed_as_in_java() {
    for (given, printed) in [
        ("/*/ ' */ 'int' // '\n,'doc':'\\'//\\u001f'", "'int','doc':'\\'//\\u001F'"),
        ("{'type':'int','doc':'d','name':'n'},'doc':1", "'int'"),
        ("'int','z':1,'a':2,'z':3,'order':'IGNORE'", "'int','order':'ignore','z':3,'a':2"),
        ("'double','default':'1.50'", "'double','default':1.5"),
        (
            "'int','p':[1e7,5e-324,1e2,99999999999999999999]",
            "'int','p':[1.0E7,4.9E-324,100.0,99999999999999999999]",
        ),
        (
            "[{'type':'map','values':'F'},{'type':'fixed','name':'F','size':0}]",
            "[{'type':'map','values':{'type':'fixed','name':'F','size':0}},'F']",
        ),
        (
            "{'type':'enum','name':'n.E','symbols':[],'aliases':['n.D','D']}",
            "{'type':'enum','name':'E','namespace':'n','symbols':[],'aliases':['D']}",
        ),
    ] {
        let schema = parse(&[], &holder("R", given)).unwrap();
        assert_eq!(schema.check_new(), Ok(()));
        assert_eq!(schema.text().unwrap(), quoted(&holder("R", printed)));
    }
}

#[test]
fn text_without_a_layout_is_refused() {
    for text in [
        "'A'",
        "'int' /*",
        "/ 'int'",
        "{'type':'fixed','name':'F','size':-1}",
        &holder("A", &holder("A", "'int'")),
    ] {
        assert!(parse(&[], text).is_err(), "{text}");
    }
}

#[test]
fn repeated_definition_must_be_equal() {
    let shared = holder("S", "['null','S']");
    let first = holder("A", &shared);
    let both = |rest| parse(&[&first, &first, &holder("B", &holder("S", rest))], "['A','B']");

    let schema = both("['null','S'],'doc':'other'").unwrap();
    assert_eq!(schema.text().unwrap(), quoted("['A','B']"));
    assert_eq!(schema.resolved_text().unwrap(), Some(quoted(&format!("[{first},{}]", holder("B", "'S'")))));

    for different in
        ["['null','A']", "['null']", "['int','S']", "['null','S'],'default':null", "['null','S'],'p':1"]
    {
        assert!(both(different).is_err(), "{different}");
    }
}

#[test]
fn violation_prevents_only_a_new_registration() {
    for text in [
        holder("db-1.R", "'int'"),
        holder("1st", "'int'"),
        holder("R", "['null','null']"),
        holder("R", "'int','order':'up'"),
        holder("R", "{'type':'enum','name':'E','symbols':['A','A']}"),
        holder("R", "{'type':'enum','name':'E','symbols':['A'],'default':'B'}"),
    ] {
        assert!(parse(&[], &text).unwrap().decode(&[], &[0], JsonStyle::Plain).is_ok(), "{text}");
        assert_eq!(parse(&[&text], "'int'").unwrap().check_new(), Ok(()));
        assert_eq!(Registry::new().register("a", &json!({ "schema": quoted(&text) })), 42201, "{text}");
    }
}

#[test]
fn normalization_fixes_order_and_notation() {
    let given = "{'type':'map','values':'float'},'default':{'b':1,'a':2},'aliases':['y','x'],'q':1,'p':2";
    let normalized =
        "{'type':'map','values':'float'},'default':{'a':2.0,'b':1.0},'aliases':['x','y'],'p':2,'q':1";
    let schema = parse(&[], &holder("R", given)).unwrap();
    assert_eq!(schema.normalized_text().unwrap(), quoted(&holder("R", normalized)));
}

#[test]
fn text_of_the_former_printer_is_found() {
    for (given, former) in [
        ("{'type':'int','doc':'d'},'z':1e7,'a':2", "{'type':'int','doc':'d'},'a':2,'z':10000000.0"),
        ("'int','p':99999999999999999999", "'int','p':1e+20"),
    ] {
        let key = br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
        let value = json!({ "subject": "a", "version": 1, "id": 7, "schema": quoted(&holder("R", former)) });
        let mut registry = Registry::new();
        registry.state.replay(key, Some(value.to_string().as_bytes()), "admin").unwrap();

        assert_eq!(registry.register("a", &json!({ "schema": quoted(&holder("R", given)) })), 7, "{given}");
        assert_eq!(registry.register("a", &record("f")), 8);
    }
}

#[test]
fn name_may_have_any_letters() {
    assert_eq!(parse(&[], &holder("日本.Größe", "'int'")).unwrap().check_new(), Ok(()));
}

#[test]
fn deepest_schema_is_printed_compared_and_decoded() {
    let wrap = |inner: String, level: usize| holder(&format!("R{level}"), &format!("['null',{inner}]"));
    let text = (0..64).fold("'int'".to_owned(), wrap);
    let schema = parse(&[], &text).unwrap();

    assert_eq!(schema.text().unwrap(), quoted(&text));
    assert_eq!(schema.read_problems(&schema, Policy::Strict), Ok(Vec::new()));
    assert_eq!(schema.validate(&[], &[2; 65]), Ok(()));
}
