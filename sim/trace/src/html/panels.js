// The summary, the state table and the event list.

function showSummary() {
  const paragraphs = (id, ...texts) => byId(id).append(...texts.filter(Boolean).map(text => html('p', {}, text)));
  const counts = Object.entries(run.faults).map(([name, count]) => (count > 1 ? `${name} ×${count}` : name));
  const injected = counts.length ? `Faults and their effects: ${counts.join(', ')}.` : 'No fault was injected.';
  document.title = `${failure?.invariant ?? run.verdict}, seed ${run.seed} · Trialog`;
  document.body.className = run.verdict;
  byId('verdict').append(run.verdict);
  byId('facts').append([`seed ${run.seed}`, counted(nodes.length, 'node'), `hash ${run.hash}`, `release ${run.release}`].join(' · '));
  byId('replay').append(run.replay);
  byId('plan').append(run.plan);
  byId('description').append(run.description);
  byId('mutant').append(run.mutant ?? '');
  byId('mutant').hidden = !run.mutant;
  if (run.omitted) byId('omitted').append(`This file omits ${counted(run.omitted, 'routine event')}; the replay command prints them all.`);
  if (run.findings) {
    showFindings(paragraphs, injected);
  } else if (failure) {
    const { invariant, subject, at, rule, acknowledgement, message } = failure;
    const [settings] = ofType('settings');
    byId('headline').append('Invariant ', html('code', {}, invariant), ` failed for ${subject === METADATA_LOG ? 'the cluster' : subject} at ${seconds(at)}`);
    paragraphs('promised', rule, acknowledgement && `At ${seconds(acknowledgement.at)}, ${acknowledgement.text}`,
      settings?.explains && `Node ${settings.node} ${settings.text}`);
    paragraphs('happened', message, injected);
  } else {
    const passed = run.verdict === 'passed';
    byId('headline').append(passed ? `Every invariant held for ${seconds(run.end, 0)} of simulated time` : 'The run did too little to count');
    paragraphs('promised', 'Acknowledged records survive as configured and keep their order, groups keep their offsets, and the cluster recovers.',
      `The brokers acknowledged ${counted(run.acknowledged, 'record')}.`);
    const losses = run.lost.map(([cause, count]) => ` The cluster lost ${counted(count, 'acknowledged record')}, which ${cause} permits.`);
    const [partition, since, duration] = run.outage ?? [];
    paragraphs('happened', `Clients completed ${counted(run.operations, 'operation')}, and no checker found a violation.${losses.join('')}`,
      losses.length && 'To see how records were lost, add --expect no-loss to the command that wrote this report.',
      partition && `The longest write outage was ${seconds(duration)} on ${partition}, from ${seconds(since)}.`,
      !passed && `It had ${run.lacking.join(', ')}.`, injected);
  }
}

function table(tone, head, rows) {
  const cells = row => head.map((_, column) => html('td', {}, row[column] ?? '–'));
  return html('table', { class: tone }, html('tr', {}, head.map(name => html('th', { scope: 'col' }, name))), rows.map(row => html('tr', {}, cells(row))));
}

function showState(subject, at) {
  const badge = ([tone, label], text = label) => html('span', { class: `badge ${tone}` }, text);
  const note = (name, text) => html('p', {}, html('b', {}, name), ' ', text);
  const rows = subject.nodes.map(({ id, states, series }) => {
    const state = stateAt(states, at);
    const row = [html('b', {}, id), badge(processLook(state))];
    if (!state.replica) return row;
    const { role, epoch, isr, proposed_isr: proposed } = state.replica;
    const offsets = series[sampleIndex(series, at)]?.slice(1) ?? [];
    return [...row, badge(replicaLook(state, id), role), epoch, (proposed ? `${isr} → ${proposed}` : `${isr}`) || null, ...offsets];
  });
  const parts = [table('nodes', ['Node', 'Process', 'Replica', 'Epoch', 'Known ISR', 'Start', 'End', 'Synced', 'HW'], rows)];
  const metadata = stateAt(subject.metadata, at);
  if (metadata) parts.push(note(`Metadata since ${seconds(metadata.at)}`, metadata.text));
  for (const fault of faults.filter(fault => fault.at <= at && at < fault.until)) parts.push(note(fault.actor, fault.text));
  const group = stateAt(subject.membership, at);
  if (group) {
    const members = Object.entries(group.change.members).map(([id, { client, epoch, assigned, target }]) =>
      [id, client, epoch, assigned.join(', ') || null, target?.join(', ') || null]);
    parts.push(note(group.group, `${group.change.state} on node ${group.node} since ${seconds(group.at)}`));
    if (members.length) parts.push(table('members', ['Member', 'Client', 'Epoch', 'Assigned', 'Target'], members));
  }
  byId('state-title').textContent = `State of ${subject.partition} at ${seconds(at, 6)}`;
  byId('state').replaceChildren(...parts);
}

/** A sequence diagram with a row for each event. Only one page of rows is in the document. */
class EventList {
  static PAGE = 200;
  static LIFELINE = 24;

  constructor(root) {
    this.root = root;
    byId('sequence').style.setProperty('--lifelines', `${(nodes.length + 1) * EventList.LIFELINE}px`);
    const names = [0, ...nodes].map(node => svg('text', { x: this.x(node) - (node ? 0 : 5), y: 17, 'text-anchor': 'middle' }, node || 'client'));
    byId('lifelines').append(html('span'), svg('svg', {}, names));
  }

  x(node) {
    return (nodes.indexOf(node) + 1.5) * EventList.LIFELINE;
  }

  filter({ partition, group }, mode, search) {
    const topic = partition.replace(/-\d+$/, '');
    const concerns = event => {
      if (event.group) return event.group === group;
      if (event.partition || event.topic) return event.partition === partition || event.topic === topic;
      return event.change || (partition === METADATA_LOG && event.rank > 1);
    };
    const shows = { explanation: event => event.explains, changes: event => event.change && concerns(event), subject: concerns, all: () => true }[mode];
    const found = event => `${event.actor} ${event.group} ${event.topic}${event.partition} ${event.text}`.toLowerCase().includes(search);
    this.events = events.filter(event => shows(event) && (!search || found(event)));
    this.implied = mode === 'all' ? '' : group || partition;
    this.showsGaps = mode === 'explanation';
    this.first = null;
  }

  /** Highlights the event at `position`; -1 is before the first. */
  select(position) {
    const { root } = this;
    this.position = position;
    if (this.first == null || Math.max(0, position) < this.first || position >= this.first + EventList.PAGE) this.showPage();
    root.querySelector('[aria-selected=true]')?.setAttribute('aria-selected', false);
    const row = root.children[position - this.first];
    root.setAttribute('aria-activedescendant', row?.id);
    row?.setAttribute('aria-selected', true);
    root.scrollTop = row ? clamp(root.scrollTop, row.offsetTop + row.offsetHeight - root.clientHeight, row.offsetTop) : 0;
  }

  showPage() {
    const total = this.events.length;
    this.first = clamp(this.position - EventList.PAGE / 2, 0, total - EventList.PAGE);
    const page = this.events.slice(this.first, this.first + EventList.PAGE);
    this.root.replaceChildren(...page.map((event, index) => this.row(event, this.first + index)));
    const isPaged = page.length < total;
    byId('count').textContent = (isPaged ? `${this.first + 1} to ${this.first + page.length} of ` : '') + counted(total, 'event');
    Object.assign(byId('earlier'), { hidden: !isPaged, disabled: this.first === 0 });
    Object.assign(byId('later'), { hidden: !isPaged, disabled: this.first + page.length === total });
  }

  row(event, position) {
    const subjects = [event.group, event.topic, event.type !== 'group' && event.partition].filter(name => name && name !== this.implied);
    // Errors and dangerous steps are upper case, and secondary facts are in trailing parentheses.
    const [, main, aside] = event.type === 'violation' ? [null, event.text] : event.text.match(/^(.*?)( \([^()]*\))?$/s);
    const words = main.split(/\b(TRUNCATES|UNCLEAN ELECTION|UNSYNCED|INTERRUPTED|OVERLAPS|TIMEOUT|ABORT|[A-Z]{2,}(?:_[A-Z]+)+)\b/).map((text, index) => (index % 2 ? html('em', {}, text) : text));
    return html('div', { class: `event ${this.tone(event)}`, id: `event-${position}`, role: 'option', 'data-position': position },
      this.showsGaps && event.gap > 0 && html('span', { class: 'gap' }, `${event.gap} omitted`),
      html('time', {}, seconds(event.at, 4).slice(0, -2)),
      html('div', { class: 'wires' }, svg('svg', { 'aria-hidden': true }, this.marks(event))),
      html('p', {}, html('b', {}, event.actor), ' ', subjects.map(name => html('small', {}, `${name} `)), words, aside && html('small', {}, aside)));
  }

  tone({ type, actor, to }) {
    if (type === 'fault' || type === 'violation') return type;
    if (actor === 'METADATA' || type === 'group') return 'metadata';
    return to == null ? 'change' : 'message';
  }

  marks({ node, to, change, text }) {
    if (node == null) return [svg('rect', { x: this.x(nodes[0]) - 4, y: 10, width: (nodes.length - 1) * EventList.LIFELINE + 8, height: 5, rx: 2.5 })];
    const dot = svg('circle', { cx: this.x(node), cy: 12.5, r: change ? 4 : 2.5 });
    if (to == null) return [dot];
    return [
      dot,
      svg('line', { class: text.endsWith('(not delivered)') ? 'lost' : '', x1: this.x(node), x2: this.x(to), y1: 12.5, y2: 12.5 }),
      svg('path', { d: `M${this.x(to)},12.5l${to > node ? -7 : 7},-4v8z` }),
    ];
  }
}
