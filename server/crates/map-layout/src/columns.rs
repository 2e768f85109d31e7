//! Columns of the handlers: each one is to the right of its callers, whatever node it runs on.
//!
//! A cycle is cut at the edge that leads back to its entry. A *block* is a large group of handlers that call most others
//! of the group. It would need a column for each of them, so its handlers fill a few columns row by row.
//!
//! Promises: all functions take linear time.

use super::LayoutInput;

/// Minimum number of handlers in a block. Smaller groups have room for a column each.
const MEMBERS_MIN: usize = 8;
/// Minimum number of callees within the block that its handlers have on average.
const CALLEES_MIN: usize = 3;
/// Minimum number of columns of a block. Lines within one column need the gap to another one.
const BLOCK_COLUMNS_MIN: usize = 2;

/// Returns the column of each handler. Blocks end before the column `fitting` if they can, and are filled in the order of
/// `handlers`, which has every index once.
pub(super) fn assign(input: &LayoutInput, handlers: &[usize], fitting: usize) -> Vec<usize> {
    let LayoutInput { edges, blocks, .. } = input;
    let count = handlers.len();
    // A block is one vertex.
    let vertex = |handler: usize| blocks[handler].unwrap_or(handler);
    let mut callees = vec![Vec::new(); count];
    let mut is_called = vec![false; count];
    for &(from, to) in edges.iter().filter(|(from, to)| vertex(*from) != vertex(*to)) {
        callees[vertex(from)].push(vertex(to));
        is_called[vertex(to)] = true;
    }
    let mut finished = Vec::with_capacity(count);
    let mut is_visited = vec![false; count];
    let entries = (0..count).filter(|at| input.handlers[*at].is_entry).map(vertex);
    for start in entries
        .chain((0..count).filter(|at| !is_called[*at]))
        .chain(0..count)
    {
        visit(start, &callees, &mut is_visited, &mut finished);
    }
    let mut sizes = vec![0; count];
    for &handler in handlers {
        sizes[vertex(handler)] += 1;
    }
    // The first column of each vertex. Its width is set when the first column is final.
    let mut firsts = vec![0; count];
    let mut widths = vec![0; count];
    for &at in finished.iter().rev() {
        let room = fitting.saturating_sub(firsts[at]).max(BLOCK_COLUMNS_MIN);
        widths[at] = room.min(sizes[at]).max(1);
        for &callee in callees[at].iter().filter(|callee| widths[**callee] == 0) {
            firsts[callee] = firsts[callee].max(firsts[at] + widths[at]);
        }
    }
    let mut columns = vec![0; count];
    let mut filled = vec![0; count];
    for &handler in handlers {
        let at = vertex(handler);
        columns[handler] = firsts[at] + filled[at] % widths[at];
        filled[at] += 1;
    }
    columns
}

/// Returns the section of each handler, from top to bottom. Connected handlers share one. Those with a block follow the
/// others, and handlers without edges are in the last one.
pub(super) fn find_sections(edges: &[(usize, usize)], blocks: &[Option<usize>]) -> Vec<usize> {
    let count = blocks.len();
    // Not every edge of a block is drawn.
    let memberships = (0..count).filter_map(|at| Some((at, blocks[at]?)));
    let mut neighbours = vec![Vec::new(); count];
    for (from, to) in edges.iter().copied().chain(memberships) {
        neighbours[from].push(to);
        neighbours[to].push(from);
    }
    let mut sections = vec![2 * count; count];
    let mut is_visited = vec![false; count];
    for start in (0..count).filter(|at| !neighbours[*at].is_empty()) {
        let mut members = Vec::new();
        visit(start, &neighbours, &mut is_visited, &mut members);
        let has_block = members.iter().any(|member| blocks[*member].is_some());
        for member in members {
            sections[member] = if has_block { count + start } else { start };
        }
    }
    sections
}

/// Returns the block of each of `count` vertices: a strongly connected component with many edges, named by one
/// of its members. `edges` has no duplicates and no self-loops.
pub(super) fn find_blocks(count: usize, edges: &[(usize, usize)]) -> Vec<Option<usize>> {
    let mut callees = vec![Vec::new(); count];
    let mut callers = vec![Vec::new(); count];
    for &(from, to) in edges {
        callees[from].push(to);
        callers[to].push(from);
    }
    // Kosaraju's algorithm: callers of a vertex that finished last, and were not visited before, are in its component.
    let mut finished = Vec::with_capacity(count);
    let mut is_visited = vec![false; count];
    for start in 0..count {
        visit(start, &callees, &mut is_visited, &mut finished);
    }
    let mut is_visited = vec![false; count];
    let mut blocks = vec![None; count];
    for &start in finished.iter().rev() {
        let mut members = Vec::new();
        visit(start, &callers, &mut is_visited, &mut members);
        for &member in &members {
            blocks[member] = Some(start);
        }
        let inner = members
            .iter()
            .flat_map(|&member| &callees[member])
            .filter(|&&callee| blocks[callee] == Some(start))
            .count();
        if members.len() < MEMBERS_MIN || inner < CALLEES_MIN * members.len() {
            for member in members {
                blocks[member] = None;
            }
        }
    }
    blocks
}

/// Visits the vertices that can be reached from `start`, and adds each to `finished` after those it leads to.
fn visit(start: usize, next: &[Vec<usize>], is_visited: &mut [bool], finished: &mut Vec<usize>) {
    if std::mem::replace(&mut is_visited[start], true) {
        return;
    }
    let mut path = vec![(start, 0usize)];
    while let Some((at, position)) = path.pop() {
        let Some(&to) = next[at].get(position) else {
            finished.push(at);
            continue;
        };
        path.push((at, position + 1));
        if !std::mem::replace(&mut is_visited[to], true) {
            path.push((to, 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mesh(count: usize) -> Vec<(usize, usize)> {
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to).collect()
    }

    #[test]
    fn only_large_dense_groups_are_blocks() {
        let blocks = find_blocks(MEMBERS_MIN + 2, &mesh(MEMBERS_MIN));
        let (members, others) = blocks.split_at(MEMBERS_MIN);
        assert!(members[0].is_some() && members.iter().all(|block| *block == members[0]));
        assert!(others.iter().all(Option::is_none));

        let ring = (0..50).map(|at| (at, (at + 1) % 50)).collect();
        let forward = mesh(50).into_iter().filter(|(from, to)| from < to).collect();
        let groups: [(&str, Vec<(usize, usize)>); 3] = [
            ("a small group", mesh(MEMBERS_MIN - 1)),
            ("a ring", ring),
            ("callers above callees", forward),
        ];
        for (name, edges) in groups {
            assert!(find_blocks(50, &edges).iter().all(Option::is_none), "{name}");
        }
    }
}
