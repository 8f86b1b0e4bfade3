// The trace, indexed for lookups by time, and the helpers that all views share. Times are nanoseconds.
'use strict';

const SECOND = 1e9;
const METADATA_LOG = '__cluster_metadata-0';
const byId = id => document.getElementById(id);
const data = JSON.parse(byId('data').textContent);
const { run } = data;
const { failure } = run;
const samples = new Map(Object.entries(data.samples));

const events = data.rows.map(([at, rank, gap, [node, to], strings, change], index) => {
  const [actor, partition, topic, group, text] = strings.map(string => data.strings[string]);
  return { index, at, rank, gap, explains: gap != null, node, to, actor, partition, topic, group, text, change, type: change?.type };
});
const changes = events.filter(event => event.change);
const distinct = values => [...new Set(values)].sort(new Intl.Collator('en', { numeric: true }).compare);
const ofType = (...types) => changes.filter(event => types.includes(event.type));
const nodes = distinct(ofType('process').map(event => event.node));
const partitions = distinct([METADATA_LOG, ...samples.keys(), ...ofType('partition').map(event => event.partition)]);
const groups = distinct(ofType('group').map(event => event.group)).filter(Boolean);

/** Faults with the time when their effect ends: after their duration, or when the world repairs them. */
const faults = ofType('fault').filter(event => event.change.action !== 'end').map(event => {
  const duration = event.change.fault?.startsWith('lasting-') ? Infinity : event.change.duration_ns ?? 0;
  const repair = duration && !event.change.fault?.startsWith('instance-') && changes.find(({ index, node, change }) =>
    index > event.index && (change.phase === 'heal' || (change.action === 'end' && node === event.node)));
  return { ...event, until: Math.min(event.at + duration, repair ? repair.at : Infinity) };
});

/** The index of the last item at or before `at`, or -1. */
function indexAt(items, at, timeOf = item => item.at) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (timeOf(items[middle]) <= at) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
const stateAt = (states, at) => states[indexAt(states, at)];
const seriesOf = (partition, node) => samples.get(partition)?.[node] ?? [];
const sampleIndex = (series, at) => indexAt(series, at, sample => sample[0]);

/** The successive states of a node: its process, registration, quorum role, and replica of `partition`. */
function nodeHistory(node, partition) {
  const states = [{ at: 0, status: 'down' }];
  const update = (at, fields) => states.push({ ...states.at(-1), ...fields, at });
  for (const event of changes) {
    const { at, type, change } = event;
    if (type === 'partition' && event.partition === partition) update(at, { metadata: change });
    if (event.node !== node) continue;
    if (type === 'process') update(at, { status: change.status, ...(change.status === 'down' && { quorum: null, replica: null }) });
    if (type === 'broker') update(at, { broker: change.status });
    if (type === 'replica' && event.partition === METADATA_LOG) update(at, { quorum: change });
    if (type === 'replica' && event.partition === partition) update(at, { replica: change.role === 'removed' ? null : change });
  }
  return states;
}

/** Everything that the views show of one partition and group. */
function subjectOf(partition, group) {
  return {
    partition,
    group,
    nodes: nodes.map(id => ({ id, states: nodeHistory(id, partition), series: seriesOf(partition, id) })),
    metadata: ofType('partition', 'partition-deleted').filter(event => event.partition === partition),
    membership: ofType('group').filter(event => group && event.group === group),
  };
}

// A look is a CSS class followed by labels, from the longest to the shortest.

function processLook({ status, broker, quorum }) {
  if (status === 'down') return ['down', 'down'];
  const label = status === 'up' && broker && broker !== 'active' ? `up, ${broker}` : status;
  if (quorum?.role === 'leader') return ['controller', `${label}, controller`, 'controller'];
  return [label === 'up' ? 'up' : 'idle', label];
}

function replicaLook({ replica, metadata }, node) {
  if (!replica) return null;
  const { role, epoch, isr } = replica;
  const labels = [`${role} e${epoch}`, `e${epoch}`];
  if (role === 'leader') return ['leader', ...(isr.length ? [`${labels[0]}, ISR ${isr}`] : []), ...labels];
  if (role !== 'follower') return [role === 'offline' ? 'bad' : 'idle', ...labels];
  return metadata && !metadata.isr.includes(node) ? ['lagging', `${labels[0]}, not in ISR`, ...labels] : ['follower', ...labels];
}

const seconds = (at, digits = 3) => `${(Math.floor(at / 10 ** (9 - digits)) / 10 ** digits).toFixed(digits)} s`;
const counted = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

/** Strings among the children become text nodes, never markup. */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat().filter(child => child != null && child !== false));
  return element;
}
const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS(byId('lanes').namespaceURI, tag), attributes, children);
