//! Recursive-descent parser of the query language, with limited depth.

use cleave_protocol::api::placement::Mode;

use super::field::{STATUSES, ValueKind};
use super::lexer::{Token, tokenize};
use super::{Condition, Field, Literal, Op, ParseError, QUERY_BYTES_MAX, Query, SetOp};

/// Maximum nesting depth of brackets.
const DEPTH_MAX: usize = 32;

pub(super) fn parse(text: &str) -> Result<Query, ParseError> {
    if text.len() > QUERY_BYTES_MAX {
        return Err(ParseError {
            at: QUERY_BYTES_MAX,
            found: format!("a query of {} bytes", text.len()),
            expected: format!("at most {QUERY_BYTES_MAX}"),
        });
    }
    let tokens = tokenize(text)?;
    let has_braces = tokens.iter().any(|(_, token)| *token == Token::Sign("{"));
    let mut parser = Parser {
        tokens,
        next: 0,
        depth: 0,
    };
    // A query without braces is a single condition.
    let query = if has_braces {
        parser.query()?
    } else if parser.peek() == &Token::End {
        Query::Spans(Condition::All)
    } else {
        Query::Spans(parser.condition()?)
    };
    match parser.peek() {
        Token::End => Ok(query),
        _ => Err(parser.error("`&&`, `||`, or the end")),
    }
}

struct Parser {
    /// The last token is the end, which the parser never passes.
    tokens: Vec<(usize, Token)>,
    next: usize,
    depth: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.next).map_or(&Token::End, |(_, token)| token)
    }

    fn next_token(&mut self) -> Token {
        let token = self.peek().clone();
        if token != Token::End {
            self.next += 1;
        }
        token
    }

    fn consume_sign(&mut self, sign: &str) -> bool {
        let is_it = matches!(self.peek(), Token::Sign(found) if *found == sign);
        if is_it {
            self.next += 1;
        }
        is_it
    }

    fn expect(&mut self, sign: &str) -> Result<(), ParseError> {
        if self.consume_sign(sign) {
            Ok(())
        } else {
            Err(self.error(&format!("`{sign}`")))
        }
    }

    /// Returns an error at the next token.
    fn error(&self, expected: &str) -> ParseError {
        let (at, token) = self
            .tokens
            .get(self.next)
            .or_else(|| self.tokens.last())
            .map_or((1, &Token::End), |(at, token)| (*at, token));
        ParseError {
            at,
            found: token.describe(),
            expected: expected.to_owned(),
        }
    }

    fn enter_nested(&mut self) -> Result<(), ParseError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.error(&format!("at most {DEPTH_MAX} brackets within each other")));
        }
        Ok(())
    }

    fn query(&mut self) -> Result<Query, ParseError> {
        self.combined(&[SetOp::Or], Self::and_query)
    }

    fn and_query(&mut self) -> Result<Query, ParseError> {
        self.combined(&[SetOp::And], Self::structural_query)
    }

    fn structural_query(&mut self) -> Result<Query, ParseError> {
        self.combined(&[SetOp::Descendant, SetOp::Child], Self::spanset)
    }

    /// Parses operands that are joined by operators of equal precedence.
    fn combined(
        &mut self,
        ops: &[SetOp],
        operand: fn(&mut Self) -> Result<Query, ParseError>,
    ) -> Result<Query, ParseError> {
        let mut left = operand(self)?;
        while let Some(op) = ops.iter().find(|op| self.consume_sign(op.sign())) {
            left = left.combine(*op, operand(self)?);
        }
        Ok(left)
    }

    fn spanset(&mut self) -> Result<Query, ParseError> {
        self.enter_nested()?;
        let set = if self.consume_sign("(") {
            let query = self.query()?;
            self.expect(")")?;
            query
        } else if self.consume_sign("{") {
            let condition = if matches!(self.peek(), Token::Sign("}")) {
                Condition::All
            } else {
                self.condition()?
            };
            self.expect("}")?;
            Query::Spans(condition)
        } else {
            return Err(self.error("a set of spans: `{` and a condition, or `(`"));
        };
        self.depth -= 1;
        Ok(set)
    }

    fn condition(&mut self) -> Result<Condition, ParseError> {
        let mut left = self.and_condition()?;
        while self.consume_sign("||") {
            left = left.or(self.and_condition()?);
        }
        Ok(left)
    }

    fn and_condition(&mut self) -> Result<Condition, ParseError> {
        let mut left = self.unary_condition()?;
        while self.consume_sign("&&") {
            left = Condition::And(Box::new(left), Box::new(self.unary_condition()?));
        }
        Ok(left)
    }

    fn unary_condition(&mut self) -> Result<Condition, ParseError> {
        let outer = self.depth;
        let sign = |ahead: usize| match self.tokens.get(self.next + ahead) {
            Some((_, Token::Sign(sign))) => *sign,
            _ => "",
        };
        // A chain of `!` needs the stack as brackets do.
        if matches!((sign(0), sign(1)), ("(", _) | ("!", "!")) {
            self.enter_nested()?;
        }
        let condition = if self.consume_sign("!") {
            Condition::Not(Box::new(self.unary_condition()?))
        } else if self.consume_sign("(") {
            let condition = self.condition()?;
            self.expect(")")?;
            condition
        } else if matches!(self.peek(), Token::Name(name) if name == "true") {
            self.next_token();
            Condition::All
        } else {
            self.comparison()?
        };
        self.depth = outer;
        Ok(condition)
    }

    fn comparison(&mut self) -> Result<Condition, ParseError> {
        let Token::Name(name) = self.peek().clone() else {
            return Err(self.error("a field such as `handler`, `duration` or `.key`, `!` or `(`"));
        };
        let Some(field) = Field::from_name(&name) else {
            let suggestion = Field::nearest(&name)
                .map_or_else(String::new, |name_hint| format!("; did you mean `{name_hint}`?"));
            return Err(self.error(&format!("a field; an attribute is written `.{name}`{suggestion}")));
        };
        self.next_token();
        let level = field.value_kind();
        let op = self.op(level)?;
        // TraceQL's status of a span that did not fail.
        let is_unset = matches!(self.peek(), Token::Name(word) | Token::Text(word) if word == "unset");
        if is_unset && level == ValueKind::Keywords(&STATUSES) {
            self.next_token();
            let op = match op {
                Op::Unequal => Op::Equal,
                _ => Op::Unequal,
            };
            return Ok(Condition::Compare(field, op, Literal::Keyword("error")));
        }
        let value = self.value(level, op)?;
        Ok(Condition::Compare(field, op, value))
    }

    fn op(&mut self, level: ValueKind) -> Result<Op, ParseError> {
        let (can_order, can_match) = match level {
            ValueKind::Text => (false, true),
            ValueKind::Duration | ValueKind::Number => (true, false),
            ValueKind::Bool | ValueKind::Keywords(_) => (false, false),
            ValueKind::Any => (true, true),
        };
        let op = match self.peek() {
            Token::Sign(sign) => Op::from_sign(sign),
            _ => None,
        };
        let fits = |op: &Op| match op {
            Op::Equal | Op::Unequal => true,
            Op::Like | Op::Unlike => can_match,
            _ => can_order,
        };
        let Some(op) = op.filter(fits) else {
            let fitting: Vec<_> = Op::ALL.into_iter().filter(fits).map(Op::sign).collect();
            return Err(self.error(&format!("one of `{}`", fitting.join("`, `"))));
        };
        self.next_token();
        Ok(op)
    }

    fn value(&mut self, level: ValueKind, op: Op) -> Result<Literal, ParseError> {
        let is_match = matches!(op, Op::Like | Op::Unlike);
        let is_order = !is_match && !matches!(op, Op::Equal | Op::Unequal);
        let value = match (level, self.peek()) {
            (_, Token::Name(name)) if name == "nil" && !is_match && !is_order => Some(Literal::Nil),
            (ValueKind::Duration, Token::Duration(ns)) => Some(Literal::Duration(*ns)),
            (ValueKind::Duration, Token::Int(0)) => Some(Literal::Duration(0)),
            (ValueKind::Number | ValueKind::Any, Token::Int(number)) if !is_match => {
                Some(Literal::Int(*number))
            }
            (ValueKind::Any, Token::Float(number)) if !is_match => Some(Literal::Float(*number)),
            (ValueKind::Bool, Token::Name(name)) | (ValueKind::Any, Token::Name(name))
                if !is_match && !is_order && matches!(name.as_str(), "true" | "false") =>
            {
                Some(Literal::Bool(name == "true"))
            }
            (ValueKind::Keywords(words), Token::Name(word) | Token::Text(word)) => {
                let alias = if word == "failed" { "error" } else { Mode::name_of(word) };
                let known = words.iter().find(|known| [word.as_str(), alias].contains(*known));
                known.map(|known| Literal::Keyword(known))
            }
            (ValueKind::Text | ValueKind::Any, Token::Text(text) | Token::Name(text)) if !is_order => {
                Some(Literal::Text(text.clone()))
            }
            _ => None,
        };
        let Some(value) = value else {
            let expected = match level {
                ValueKind::Duration => "a duration such as `5ms`".to_owned(),
                ValueKind::Number => "a whole number".to_owned(),
                ValueKind::Bool => "`true` or `false`".to_owned(),
                ValueKind::Keywords(words) => format!("one of `{}`", words.join("`, `")),
                ValueKind::Text => "a string such as `\"cart\"`".to_owned(),
                ValueKind::Any if is_order => "a number".to_owned(),
                ValueKind::Any => "a string, a number, `true`, `false` or `nil`".to_owned(),
            };
            return Err(self.error(&expected));
        };
        self.next_token();
        Ok(value)
    }
}
