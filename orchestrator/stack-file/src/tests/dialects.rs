//! Forms on which YAML parsers disagree.

use super::{error, read, yaml};

#[test]
fn forms_that_docker_reads_have_dockers_meaning() {
    for (text, meaning) in [
        ("a:\n  b: [\n    c,\n  d\n]", "a: {b: [c, d]}"),
        ("a:\n  b: \"c\nd\"#e", "a: {b: c d}"),
        (
            r#"a: ["it\'s", "\\'", 'b\', c\']"#,
            r#"a: [it's, "\x5c'", "b\x5c", "c\x5c'"]"#,
        ),
        ("a: [b:, c:]", r#"a: ["b\x3a", "c\x3a"]"#),
        ("a: ['b!',c!,\n]", "a: [b! , c!]"),
        ("a: |\n  b", "a: b"),
        ("a: |+\n  b\n ", r#"a: "b\n""#),
        ("&k a: &v b\n*v : *k", "{a: b, b: a}"),
        ("a: &x 1\nb: &x 2\nc: *x", "{a: 1, b: 2, c: 2}"),
        ("a: !!binary Yg==", "a: b"),
        ("a: 1\n---\n# the end\n", "a: 1"),
    ] {
        assert_eq!(yaml(&[text]), yaml(&[meaning]), "{text}");
        assert_eq!(read(&[text]).unwrap().warnings, [], "{text}");
    }
}

#[test]
fn forms_that_only_yaml_1_2_allows_are_read() {
    for (text, meaning) in [
        ("a: &x.y b\nc: *x.y", "{a: b, c: b}"),
        ("a: &x:y b", "a: b"),
        ("a: [--listen, :80]", "a: [--listen, ':80']"),
        ("a: {b:, c: d}", "a: {b: null, c: d}"),
        ("{a: !reset, b: c}", "b: c"),
        ("a: 'b'\n\t\nc:\n-\td", "{a: b, c: [d]}"),
    ] {
        assert_eq!(yaml(&[text]), yaml(&[meaning]), "{text}");
    }
}

#[test]
fn unusual_characters_survive_reading_and_writing() {
    assert_eq!(yaml(&["a: 'b\u{2008}'"]), "a: b\u{2008}\n");
    for c in ['\u{80}', '\u{85}', '\u{2028}', '\u{fdd0}', '\u{ffff}'] {
        let written = yaml(&[&format!("a: \"b \\u{:04X} c\"", u32::from(c))]);
        let root = read(&[&written]).unwrap().root;
        assert_eq!(
            root.get("a").unwrap().as_text().unwrap(),
            format!("b {c} c")
        );
    }
}

#[test]
fn parts_that_docker_ignores_get_a_warning() {
    for (text, meaning, warning) in [
        ("a: 1\n---\nb: 1\n", "a: 1", "3:1: only the first document"),
        ("a: !secret 010", "a: '010'", "1:4: unknown tag"),
        (
            "services: {w: {volumes: ['a:/b:ro,fast,rw']}}",
            "services: {w: {volumes: ['a:/b']}}",
            "1:26: unknown volume option \"fast\"",
        ),
        (
            "services: {w: {volumes: ['a:/a:z', '/b:/b:ro,Z']}}",
            "services: {w: {volumes: ['a:/a', '/b:/b:ro']}}",
            "1:36: volume option \"Z\" is ignored",
        ),
    ] {
        let document = read(&[text]).unwrap();
        assert_eq!(document.to_yaml(), yaml(&[meaning]));
        let shown = document.warnings[0].to_string();
        assert!(shown.contains(warning), "{shown}");
    }
}

#[test]
fn error_is_at_the_mistake_and_not_at_a_form_that_one_parser_refuses() {
    for (text, expected) in [
        ("a: [\n  b\n]\né!,: d: e\n", "4:7: "),
        ("a: [:80]\nb: 1\nb: 2\n", "3:1: \"b\" is already defined"),
        ("a: 1\nb: \"c\nd: \\", "that begins in line 2"),
        ("a:\n\tb: 1\n", "2:1: tabs cannot be used for indentation"),
    ] {
        let error = error(text);
        assert!(error.contains(expected), "{text}\n{error}");
    }
}

#[test]
fn carriage_returns_end_lines_only_in_files_without_line_feeds() {
    let text = |bytes| {
        crate::text_of(crate::Source {
            name: ".env",
            bytes,
        })
        .unwrap()
    };
    assert_eq!(text(b"A=1\rB=2\r"), "A=1\nB=2\n");
    assert_eq!(text(b"A=1\r2\n"), "A=1\r2\n");
}
