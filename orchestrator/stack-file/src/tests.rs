//! Tests with valid and invalid files.

mod dialects;

use std::path::Path;

use super::*;

fn read_bytes(files: &[&[u8]], interpolate: bool) -> Result<Document, Diagnostic> {
    let sources = files.iter().map(|bytes| Source {
        name: "web.yml",
        bytes,
    });
    let options = Options {
        folder: Path::new("/srv/app"),
        variables: &|name| match name {
            "TAG" => Some("7".to_owned()),
            "EMPTY" => Some(String::new()),
            "HOME" => Some("/root".to_owned()),
            _ => None,
        },
        interpolate,
    };
    load(&sources.collect::<Vec<_>>(), options)
}

fn read(texts: &[&str]) -> Result<Document, Diagnostic> {
    let files: Vec<&[u8]> = texts.iter().map(|text| text.as_bytes()).collect();
    read_bytes(&files, true)
}

fn yaml(texts: &[&str]) -> String {
    read(texts).unwrap().to_yaml()
}

fn error(text: &str) -> String {
    read(&[text]).unwrap_err().to_string()
}

#[test]
fn variables_are_replaced_with_all_operators_of_compose() {
    for (text, filled) in [
        ("redis:$TAG", "redis:7"),
        ("redis:${TAG}-x", "redis:7-x"),
        ("a$$TAG", "a$TAG"),
        ("${NONE:-b}${EMPTY:-c}${EMPTY-d}", "bc"),
        ("${NONE:-${TAG:-x}y}", "7y"),
        ("${TAG:+set}${EMPTY:+no}${EMPTY+yes}", "setyes"),
        ("${TAG?needed}", "7"),
        // The hash of a password, as it is, and escaped as docker compose requires it.
        ("a:${NONE:-$2y$05$TAG.hij}", "a:$2y$05$TAG.hij"),
        ("a:${NONE:-$$2y$$05$$TAG.hij}", "a:$2y$05$TAG.hij"),
    ] {
        let document = read(&[&format!("a: '{text}'")]).unwrap();
        assert_eq!(
            document.root.get("a").unwrap().as_text(),
            Some(filled),
            "{text}"
        );
    }
    let unset = read(&["a: 1\nb: $NONE\n"]).unwrap().unset;
    assert_eq!(unset["NONE"].to_string(), "web.yml:2:1");
    for (text, words) in [
        (
            "a: ${NONE:?say it}",
            "required variable NONE is missing a value: say it",
        ),
        ("a: ${TAG", "is not closed"),
        ("a: 5$", "write \"$$\""),
        ("a: ${}", "no variable name"),
        ("a: ${TAG!}", "followed by :-, -, :?"),
    ] {
        let error = error(text);
        assert!(
            error.starts_with("web.yml:1:1: ") && error.contains(words),
            "{error}"
        );
    }
}

#[test]
fn anchors_and_merge_keys_are_resolved() {
    let text = "
x-base: &base {image: redis, init: true}
services:
  a: {<<: *base, image: other}
  b: *base
";
    let document = read(&[text]).unwrap().root;
    let image = |service| {
        let service = document.get("services")?.get(service)?;
        service.get("image")?.as_text()
    };
    assert_eq!((image("a"), image("b")), (Some("other"), Some("redis")));
    assert_eq!(document.get("x-base"), None);
}

#[test]
fn later_file_is_merged_as_by_docker_stack() {
    let base = "
services:
  web:
    image: redis
    command: [a, b]
    environment: [A=1, B=2]
    extra_hosts: ['a:1.1.1.1']
    logging: {driver: json-file, options: {max-size: 1m}}
    networks: {front: {aliases: [old]}}
    ports: ['80:80', '81:81']
    secrets: [key]
    volumes: ['data:/data:ro', '/z:/b']
";
    let over = "
services:
  web:
    command: [c]
    environment: {B: 3}
    extra_hosts: {a: 2.2.2.2}
    logging: {driver: local}
    networks: {front: {aliases: [new]}}
    ports: ['81:8081']
    secrets: [{source: key, target: other}]
    volumes: [{type: bind, source: ., target: /data}]
";
    let expected = "\
services:
  web:
    command:
      - c
    environment:
      A: \"1\"
      B: \"3\"
    extra_hosts:
      - \"a:1.1.1.1\"
      - \"a:2.2.2.2\"
    image: redis
    logging:
      driver: local
    networks:
      front:
        aliases:
          - new
    ports:
      - \"80:80\"
      - \"81:8081\"
    secrets:
      - source: key
        target: other
    volumes:
      - source: /z
        target: /b
        type: bind
      - source: /srv/app
        target: /data
        type: bind
";
    assert_eq!(yaml(&[base, over]), expected);
}

#[test]
fn override_tag_replaces_and_reset_tag_removes_an_earlier_value() {
    let base = "services: {a: {image: x, ports: ['1:1'], dns: [d]}, b: {image: y}}";
    let over = "services: {a: {ports: !override ['2:2'], dns: !reset []}, b: !reset null}";
    let expected = "services:\n  a:\n    image: x\n    ports:\n      - \"2:2\"\n";
    assert_eq!(yaml(&[base, over]), expected);
    // The same tags without an earlier value.
    assert_eq!(yaml(&["a: !override 1\nb: !reset 2\n"]), "a: 1\n");
}

#[test]
fn written_file_has_the_same_meaning_as_the_original() {
    let text = "
services:
  web:
    environment: {A: '010', B: 010, C: '1_000', D: yes, E: 'null', F: '', G: ~,
                  H: $$x, I: 'a: b #c'}
    init: true
    hostname: ${EMPTY}
";
    let written = yaml(&[text]);
    let expected = "\
services:
  web:
    environment:
      A: \"010\"
      B: \"8\"
      C: \"1_000\"
      D: \"yes\"
      E: \"null\"
      F: \"\"
      G: ~
      H: $$x
      I: \"a: b #c\"
    hostname: \"\"
    init: true
";
    assert_eq!(written, expected);
    assert_eq!(yaml(&[&written]), written);
    let raw = read_bytes(&[b"a: ${TAG}$$x"], false).unwrap();
    assert_eq!(raw.to_yaml(), "a: \"${TAG}$$x\"\n");
}

#[test]
fn relative_paths_in_a_compose_file_start_from_the_given_folder() {
    let text = "
services:
  web:
    env_file: [{path: ../web.env}]
    security_opt: [seccomp=own.json, 'seccomp:unconfined', label=disable]
    volumes: ['.:/a', './b/:/b', '~/c:/c', '/d/../e/:/d', 'f:/f']
secrets: {key: {file: key}}
";
    let root = read(&[text]).unwrap().root;
    let web = root.get("services").unwrap().get("web").unwrap().clone();
    let sources = |key: &str, field: &str| -> Vec<String> {
        let items = web.get(key).unwrap().clone().items_mut().to_vec();
        let field = |item: &Node| item.get(field).unwrap().as_text().unwrap().to_owned();
        items.iter().map(field).collect()
    };
    assert_eq!(sources("env_file", "path"), ["/srv/web.env"]);
    let options = web
        .get("security_opt")
        .unwrap()
        .clone()
        .items_mut()
        .to_vec();
    let options: Vec<_> = options.iter().filter_map(Node::as_text).collect();
    let expected = [
        "seccomp:/srv/app/own.json",
        "seccomp:unconfined",
        "label=disable",
    ];
    assert_eq!(options, expected);
    assert_eq!(
        sources("volumes", "source"),
        ["/srv/app", "/srv/app/b", "/root/c", "/d/../e/", "f"]
    );
    let key = root.get("secrets").unwrap().get("key").unwrap();
    assert_eq!(key.get("file").unwrap().as_text(), Some("/srv/app/key"));
}

#[test]
fn errors_name_the_line_and_column() {
    for (file, fault) in [
        ("a: 1\na: 2\n", "2:1: \"a\" is already defined at line 1"),
        (
            "a: 1\r\na: 2\r\n",
            "2:1: \"a\" is already defined at line 1",
        ),
        (
            "a: {b: 1,\n    b: 2}",
            "2:5: \"b\" is already defined at line 1",
        ),
        ("a:\n\tb: 1\n", "2:"),
        ("a: [1, 2\n", "2:1: invalid YAML"),
        ("a: 'b\n", "invalid YAML"),
        ("a: *b\n", "1:4: invalid YAML"),
        ("a: &a [*a]\n", "1:8: this alias refers to itself"),
        ("[a]: 1\n", "a key must be a string"),
        ("a: \"b\\0\"\n", "1:4: the character U+0000 is not allowed"),
        (
            "\"a\\n\": 1\n",
            "1:1: invalid key: too long, or contains line",
        ),
        ("a:\n  <<: 5\n", "2:7: only mappings can be merged"),
        (
            "a: \"b\u{0}\"\n",
            "1:6: character U+0000 is not allowed in YAML",
        ),
        (
            "services:\n  w:\n    volumes:\n      - a:b:c:d\n",
            "4:9: \"a:b:c:d\" is not [SOURCE:]TARGET",
        ),
        (
            "services: {w: {environment: [{a: 1}]}}",
            "1:30: expected a string: KEY=VALUE",
        ),
        ("services: {w: {networks: [[]]}}", "1:27: expected a name"),
        (
            "services: {w: {extra_hosts: {a: {}}}}",
            "1:30: expected an address",
        ),
    ] {
        let error = error(file);
        assert!(
            error.starts_with("web.yml:") && error.contains(fault),
            "{file}\n{error}"
        );
    }
}

#[test]
fn quoted_numbers_and_booleans_are_converted_where_docker_does_so() {
    let text = "
services:
  web:
    init: '${INIT:-yes}'
    environment: {A: '2'}
    deploy: {replicas: '${N:-2}', placement: {max_replicas_per_node: 'many'}}
    ports: [{target: '80', published: '8080-8090'}]
";
    let expected = "\
services:
  web:
    deploy:
      placement:
        max_replicas_per_node: many
      replicas: 2
    environment:
      A: \"2\"
    init: true
    ports:
      - published: 8080-8090
        target: 80
";
    assert_eq!(yaml(&[text]), expected);
}

#[test]
fn encrypted_option_of_a_network_is_kept_unless_a_later_file_resets_it() {
    let text = "networks:\n  etcd:\n    driver_opts:\n      encrypted: 'true'\n";
    assert!(yaml(&[text]).contains("encrypted: \"true\""));
    let over = "networks: {etcd: {driver_opts: !reset {}}}";
    assert!(!yaml(&[text, over]).contains("encrypted"));
}

#[test]
fn no_break_space_is_an_error_in_yaml_syntax_but_not_within_a_text() {
    let words = "found a no-break space (U+00A0): use ordinary spaces";
    for (text, place) in [
        ("services:\n\u{a0}\u{a0}web:\n    image: x\n", "2:1"),
        ("services:\n  web:\u{a0}\n    image: x\n", "2:7"),
        (
            "services:\n  web:\n    image:\u{a0}x\n    init: true\n",
            "3:11",
        ),
        // The parser takes all lines up to the next colon for one text.
        (
            "version:\u{a0}'3.8'\n\n# shop\n\nservices:\n  web: {}\n",
            "1:9",
        ),
        ("version:\u{a0}3.8\n", "1:9"),
        ("a: 1\nservices:\n  web:\u{a0}x\n", "3:7"),
    ] {
        assert_eq!(error(text), format!("web.yml:{place}: {words}"), "{text:?}");
    }
    for text in [
        "a: sleep\u{a0}1000",
        "a: 'b:\u{a0}c'",
        "a: note:\u{a0}c",
        "a:\n- note:\u{a0}c",
    ] {
        assert!(read(&[text]).is_ok(), "{text:?}");
    }
}

#[test]
fn files_in_utf_16_are_read_and_other_encodings_are_refused() {
    let utf16: Vec<u8> = "\u{feff}a: 1"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let document = read_bytes(&[&utf16], true).unwrap();
    assert_eq!(document.to_yaml(), "a: 1\n");
    for (bytes, fault) in [
        (
            &utf16[..5],
            "web.yml:1:2: invalid UTF-16: save the file as UTF-8",
        ),
        (
            &utf16[2..],
            "web.yml:1:1: invalid UTF-8 (UTF-16?): save the file as UTF-8",
        ),
        (
            b"a: 1\nb: \xe9t\xe9\n",
            "web.yml:2:4: invalid UTF-8: save the file as UTF-8",
        ),
    ] {
        let error = read_bytes(&[bytes], true).unwrap_err();
        assert_eq!(error.to_string(), fault);
    }
    // A byte-order mark of UTF-8 does no harm.
    assert_eq!(
        yaml(&["\u{feff}a: 1\r\nb: |\r\n  c\r\n"]),
        "a: 1\nb: \"c\\n\"\n"
    );
    assert_eq!(yaml(&[""]), "~\n");
}

/// Files, most of them small, that would need more memory than a host has.
#[test]
fn files_that_expand_beyond_the_memory_limit_are_refused() {
    let bomb = |first: &str| {
        let mut text = format!("a0: &a0 [{first}]\n");
        for level in 1..12 {
            let below = format!("*a{}", level - 1);
            let all = [below.as_str(); 10].join(", ");
            text += &format!("a{level}: &a{level} [{all}]\n");
        }
        text
    };
    let long = "x".repeat(1 << 20);
    let many = format!("a: &a {long}\nb: [{}]", ["*a"; 1000].join(","));
    let nested = (0..60)
        .map(|level| format!("&n{level} ["))
        .collect::<String>();
    let nested = format!("a: {nested}{}{}", "x,".repeat(100_000), "]".repeat(60));
    for text in [
        bomb("x, x, x, x"),
        bomb(&long),
        many,
        nested,
        "x,".repeat(1_000_000),
    ] {
        let text = if text.starts_with('x') {
            format!("[{text}]")
        } else {
            text
        };
        let error = error(&text);
        assert!(error.contains("expands to too much"), "{error}");
    }
    let large = "#".repeat(MAX_BYTES + 1);
    assert_eq!(error(&large), "web.yml:1:1: the file is larger than 2 MiB");
    let variables = format!("a: \"{}\"", "$BIG".repeat(100));
    let options = Options {
        folder: Path::new("/"),
        variables: &|_| Some("x".repeat(1 << 20)),
        interpolate: true,
    };
    let source = Source {
        name: "web.yml",
        bytes: variables.as_bytes(),
    };
    let error = load(&[source], options).unwrap_err().to_string();
    assert!(error.contains("too long"), "{error}");
}

#[test]
fn deeply_nested_files_are_refused() {
    let (open, close) = ("[".repeat(40), "]".repeat(40));
    let by_alias = format!("a: &a {open}{close}\nb: {open}*a{close}");
    assert!(error(&by_alias).contains("nested too deeply"));
    for (open, close) in [("[", "]"), ("{a: ", "}"), ("- ", ""), ("!!seq [", "]")] {
        for depth in [200, 100_000] {
            let text = format!("{}{}", open.repeat(depth), close.repeat(depth));
            let error = error(&text);
            assert!(
                error.contains("nested too deeply") || error.contains("invalid YAML"),
                "{error}"
            );
        }
    }
}

#[test]
fn fields_are_converted_to_their_types_or_refused_with_their_place() {
    let document = read(&["web:\n  number: 5\n  word: x\n  list: [a]\n  imagee: y\n"]).unwrap();
    let web = document.root.get("web").unwrap();
    let mut fields = Fields::of(web, "services.web").unwrap();
    assert_eq!(fields.parsed::<u64>("number").unwrap(), Some(5));
    assert_eq!(fields.texts("list").unwrap(), ["a"]);
    let error = fields.parsed::<u64>("word").unwrap_err().to_string();
    assert!(
        error.starts_with("web.yml:3:3: services.web.word is \"x\": invalid digit"),
        "{error}"
    );
    let error = fields.list("word").unwrap_err().to_string();
    assert!(
        error.contains("services.web.word must be a list"),
        "{error}"
    );
    assert_eq!(fields.text("image").unwrap(), None);
    let error = fields.end().unwrap_err().to_string();
    assert_eq!(
        error,
        "web.yml:5:3: services.web.imagee is not a known key (did you mean \"image\"?)"
    );
}
