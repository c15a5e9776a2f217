//! Parses YAML, and with it JSON, into a tree of bounded size. Scalars stay text, because the flag
//! decides their type: a member may be named `007` or `no`.

use std::collections::BTreeMap;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// etcd's deepest setting is at the third level.
const DEPTH_MAX: usize = 8;

/// The most that the tree and its anchors may contain. Aliases could otherwise expand a small file
/// exponentially.
const WEIGHT_MAX: usize = 4 << 20;

/// What a node weighs in addition to its text.
const NODE_WEIGHT: usize = 64;

/// A value, and the line on which it starts.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Null,
    Scalar(String),
    List(Vec<Node>),
    /// The keys and values, in the order of the file.
    Map(Vec<(Node, Node)>),
}

/// A line, and what is wrong there.
pub(super) type Error = (usize, String);

/// Returns the only document of `text` that is not empty.
pub(super) fn parse(text: &str) -> Result<Option<Node>, Error> {
    // The parser would take this character for the end of the text.
    if let Some((before, _)) = text.split_once('\0') {
        return Err((before.split('\n').count(), "the file contains a NUL byte".to_owned()));
    }
    let mut reader =
        Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), weight: 0 };
    let mut document = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(document),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            (event, line) => match reader.node(event, line, 0)? {
                Node { content: Content::Null, .. } => {}
                node if document.is_none() => document = Some(node),
                _ => return Err((line, "the file contains a second YAML document".to_owned())),
            },
        }
    }
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// Each anchored node with its weight.
    anchors: BTreeMap<usize, (Node, usize)>,
    weight: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, usize), Error> {
        match self.parser.next_token() {
            Ok((event, marker)) => Ok((event, marker.line())),
            Err(error) => Err((error.marker().line(), format!("invalid YAML: {}", error.info()))),
        }
    }

    fn add_weight(&mut self, weight: usize, line: usize) -> Result<(), Error> {
        self.weight += weight;
        match self.weight > WEIGHT_MAX {
            true => Err((line, "the file has too many values, or its aliases do".to_owned())),
            false => Ok(()),
        }
    }

    /// Reads the node that starts with `event`.
    fn node(&mut self, event: Event, line: usize, depth: usize) -> Result<Node, Error> {
        if depth > DEPTH_MAX {
            return Err((line, format!("values are nested too deeply (limit {DEPTH_MAX})")));
        }
        let weight_before = self.weight;
        self.add_weight(NODE_WEIGHT, line)?;
        let (content, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => {
                self.add_weight(text.len(), line)?;
                let is_null = style == TScalarStyle::Plain
                    && matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL");
                (if is_null { Content::Null } else { Content::Scalar(text) }, anchor)
            }
            Event::SequenceStart(anchor, _) => (Content::List(self.children(depth)?), anchor),
            Event::MappingStart(anchor, _) => {
                let mut children = self.children(depth)?.into_iter();
                let pairs = std::iter::from_fn(|| Some((children.next()?, children.next()?)));
                (Content::Map(pairs.collect()), anchor)
            }
            Event::Alias(anchor) => {
                let recursive = || (line, "an alias is used inside its anchor".to_owned());
                let (node, weight) = self.anchors.get(&anchor).cloned().ok_or_else(recursive)?;
                self.add_weight(weight, line)?;
                (node.content, 0)
            }
            _ => return Err((line, "invalid YAML: expected a value".to_owned())),
        };
        let node = Node { line, content };
        if anchor != 0 {
            let weight = self.weight - weight_before;
            self.add_weight(weight, line)?;
            self.anchors.insert(anchor, (node.clone(), weight));
        }
        Ok(node)
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Node>, Error> {
        let mut children = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd | Event::MappingEnd, _) => return Ok(children),
                (event, line) => children.push(self.node(event, line, depth + 1)?),
            }
        }
    }
}
