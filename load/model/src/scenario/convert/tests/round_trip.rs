//! Random requests, recorded as browsers do it, give a scenario that sends the same bytes or has a note on the change.

use cleave_common::test_seed;

use super::*;

const PIECES: [&str; 29] = [
    "a", "z", "B", "7", " ", "é", "😀", "\u{2028}", "[", "]", "{", "}", "'", "\"", "\\", "%", "%41", "+",
    "&", "=", "*", "~", "!", "$A", "`", "^", ";", "\n", "/",
];
const NUMBERS: [&str; 8] = [
    "1",
    "-0",
    "1.50",
    "2.5",
    "1e3",
    "0.1",
    "18446744073709551615",
    "123456789012345678901",
];
const BOUNDARY: &str = "----Boundary4x";

struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 += 1;
        mix(self.0) as usize % count
    }

    fn several(&mut self, mut one: impl FnMut(&mut Self) -> String) -> Vec<String> {
        (0..=self.below(3)).map(|_| one(self)).collect()
    }

    fn text(&mut self) -> String {
        self.several(|random| PIECES[random.below(PIECES.len())].to_owned())
            .concat()
    }

    fn name(&mut self) -> &'static str {
        ["z", "a", "file", "m"][self.below(4)]
    }

    fn form(&mut self) -> String {
        let field = |random: &mut Self| {
            let value = String::from_iter(form_urlencoded::byte_serialize(random.text().as_bytes()));
            format!("{}={value}", random.name())
        };
        self.several(field).join("&")
    }

    fn json(&mut self, depth: usize) -> String {
        let comma = [",", ",", ",", " ,\n "][self.below(4)];
        match if depth == 0 { self.below(2) } else { self.below(7) + depth - 1 } {
            0 => format!("[{}]", self.several(|random| random.json(depth + 1)).join(comma)),
            1 => {
                let field =
                    |random: &mut Self| format!("{}:{}", Json::from(random.text()), random.json(depth + 1));
                format!("{{{}}}", self.several(field).join(comma))
            }
            2 | 3 => NUMBERS[self.below(NUMBERS.len())].to_owned(),
            4 => ["null", "true", "{}", r#""\u00e9\/""#, r#""\u007ba\u007d""#][self.below(5)].to_owned(),
            _ => Json::from(self.text()).to_string(),
        }
    }

    /// Returns a media type and a body.
    fn body(&mut self) -> (String, String) {
        let part = |random: &mut Self| {
            let name = random.name();
            let rest = match name {
                "file" => "; filename=\"a.png\"\r\nContent-Type: image/png\r\n\r\n".to_owned(),
                _ => format!("\r\n\r\n{}", random.text()),
            };
            format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"{rest}\r\n")
        };
        match self.below(6) {
            0 => ("application/x-www-form-urlencoded".to_owned(), self.form()),
            1 => ("text/plain".to_owned(), self.text()),
            2 => (
                format!("multipart/form-data; boundary={BOUNDARY}"),
                format!("{}--{BOUNDARY}--\r\n", self.several(part).concat()),
            ),
            3 => ("application/json;charset=UTF-8".to_owned(), self.json(0)),
            _ => ("application/json".to_owned(), self.json(0)),
        }
    }
}

/// Quotes a word for a shell. Firefox escapes all characters beyond ASCII, and Chrome does not.
fn quoted(text: &str, is_firefox: bool) -> String {
    let escaped = |char: char| match char {
        '\'' | '\\' | '\n' | '\r' => char.escape_default().to_string(),
        '!' => "\\041".to_owned(),
        '\u{80}'..='\u{ff}' if is_firefox => format!("\\x{:02x}", u32::from(char)),
        '\u{100}'.. if is_firefox => String::from_iter(
            char.encode_utf16(&mut [0; 2])
                .iter()
                .map(|unit| format!("\\u{unit:04x}")),
        ),
        _ => char.to_string(),
    };
    let inner = String::from_iter(text.chars().map(escaped));
    if inner == text { format!("'{text}'") } else { format!("$'{inner}'") }
}

#[test]
fn requests_keep_their_bytes_or_get_a_note() {
    let mut exact = 0;
    for seed in test_seed::seeds(900) {
        let mut random = Random(seed << 16);
        let path = format!(
            "/a/?{}{}",
            random.form(),
            ["", "", "&&b", "&c[]={d}", "&e=%zz", "&"][random.below(6)]
        );
        let (media_type, body) = random.body();
        let note = format!("<{}>", random.text().replace('\n', ""));
        let url = format!("http://h{path}");
        let headers = [("Content-Type", media_type.as_str()), ("X-Note", &note)];
        let is_firefox = seed % 3 == 1;
        let recording = if seed % 3 == 0 {
            har(&[entry(
                &format!("POST {url}"),
                &headers,
                json!({ "text": body }),
                200,
                "",
            )])
        } else {
            let url = if is_firefox {
                url
            } else {
                url.replace('[', "\\[").replace('{', "\\{").replace('}', "\\}")
            };
            let mut words = vec![if is_firefox { "--globoff" } else { "-s" }.to_owned(), url];
            words.extend(headers.iter().map(|(name, value)| format!("-H{name}: {value}")));
            words.extend(["--data-raw".to_owned(), body.clone()]);
            let words = words.iter().map(|word| quoted(word, is_firefox));
            format!("curl {}", Vec::from_iter(words).join(" \\\n  "))
        };
        let converted = convert(&recording, "x", None).unwrap();
        let context = format!("{recording}\n{}\n{:?}", converted.toml, converted.notes);
        let scenario = Scenario::parse_with(&converted.toml, &AnyInput)
            .unwrap_or_else(|problems| panic!("{problems}\n{context}"));
        let step = &scenario.operations[0].steps[0];
        let sent = |template: &crate::scenario::Template| {
            assert_eq!(template.variables().count(), 0, "{context}");
            let text = String::from_utf8(template.render(&[]).unwrap().into()).unwrap();
            text.replace("cleave-7d93b1c46e0f52a8e3b94c17", BOUNDARY)
        };
        for (name, value) in headers {
            let header = step.headers.iter().find(|(known, _)| known == name).unwrap();
            assert_eq!(sent(&header.1), value, "{context}");
        }
        for (sent, recorded, note) in [
            (sent(&step.path), &path, "a URL must not"),
            (sent(&step.body), &body, "another percent-encoding"),
        ] {
            if converted.notes.iter().any(|known| known.contains(note)) {
                let [sent, recorded] =
                    [&sent, recorded].map(|text| Vec::from_iter(percent_encoding::percent_decode_str(text)));
                assert_eq!(sent, recorded, "{context}");
            } else {
                assert_eq!(sent, *recorded, "{context}");
                exact += 1;
            }
        }
    }
    assert!(exact > 1_000, "only {exact} paths and bodies have no note");
}
