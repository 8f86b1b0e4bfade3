// The lanes and the offset plots. Both have the same time axis, and draw a bounded number of shapes per pixel.

const GUTTER = 96;
const BAR = 17;
const CHARACTER = 6.1;

class Chart {
  constructor(root) {
    this.root = root;
  }

  begin({ from, to }) {
    Object.assign(this, { from, to, y: 20, right: Math.max(2 * GUTTER, this.root.clientWidth - 2) });
    this.root.replaceChildren();
  }

  x(at) {
    return GUTTER + clamp((at - this.from) / (this.to - this.from), 0, 1) * (this.right - GUTTER);
  }

  timeAt(clientX) {
    const x = clientX - this.root.getBoundingClientRect().left;
    return this.from + clamp((x - GUTTER) / (this.right - GUTTER), 0, 1) * (this.to - this.from);
  }

  add(...element) {
    return this.root.appendChild(svg(...element));
  }

  vertical(at, tone, title) {
    return this.add('line', { class: tone, x1: this.x(at), x2: this.x(at), y1: 15, y2: this.y }, title && svg('title', {}, title));
  }

  lane(name) {
    this.add('line', { class: 'grid', x1: 0, x2: this.right, y1: this.y, y2: this.y });
    this.y += 5;
    this.add('text', { class: 'name', y: this.y + 13 }, name);
  }

  caption(text, y = this.y + 12) {
    this.add('text', { x: GUTTER - 6, y, 'text-anchor': 'end' }, text);
  }

  bar(from, to, [tone, ...labels], y = this.y) {
    const x = this.x(from);
    const width = Math.max(1.5, this.x(to) - x - 1);
    const label = labels.find(text => text.length * CHARACTER + 7 < width);
    this.add('g', { class: `bar ${tone}` },
      svg('title', {}, `${seconds(from)}: ${labels[0]}`),
      svg('rect', { x, y, width, height: BAR, rx: 3 }),
      label && svg('text', { x: x + 5, y: y + 12 }, label));
  }

  /** The visible periods in which `look` returns the same for successive states. */
  periods(states, look) {
    const periods = [];
    for (const state of states) {
      const [last, next] = [periods.at(-1), look(state)];
      if (last && String(last.look) === String(next)) continue;
      if (last) last.to = state.at;
      periods.push({ from: state.at, to: Infinity, look: next });
    }
    return periods.filter(({ from, to, look }) => look && to > Math.max(from, this.from) && from <= this.to);
  }

  strip(caption, states, look) {
    this.caption(caption);
    for (const period of this.periods(states, look)) {
      if (Math.floor(this.x(period.from)) < Math.floor(this.x(period.to))) this.bar(period.from, period.to, period.look);
    }
    this.y += BAR + 3;
  }

  /** Stacks overlapping faults on up to three rows. An instantaneous fault is a pin. Short faults are labelled beside, if there is space. */
  faults(node, caption) {
    const visible = faults.filter(fault => fault.node === node && fault.until >= this.from && fault.at <= this.to);
    if (visible.length) this.caption(caption);
    const rows = [];
    for (const fault of visible) {
      const name = fault.change.fault ?? fault.change.action.replaceAll('-', ' ');
      const x = this.x(fault.at);
      const [right, width] = [this.x(fault.until), name.length * CHARACTER + 8];
      const end = right - x > width ? right : right + width + 6;
      let row = rows.find(row => row.at(-1).end <= x);
      if (!row && rows.length < 3) rows.push(row = []);
      row ??= rows.reduce((best, row) => (row.at(-1).fault.until < best.at(-1).fault.until ? row : best));
      row.push({ fault, name, x, right, end });
    }
    for (const row of rows) {
      row.forEach(({ fault, name, x, right, end }, index) => {
        if (fault.until > fault.at) this.bar(fault.at, fault.until, ['fault', fault.text, name]);
        else this.add('path', { class: 'pin', d: `M${x},${this.y + 2}l5,11h-10z` }, svg('title', {}, `${seconds(fault.at)}: ${fault.text}`));
        if (end === right) return;
        const label = { class: 'pin', y: this.y + 12 };
        if (end <= (row[index + 1]?.x ?? this.right)) this.add('text', { ...label, x: right + 7 }, name);
        else if (x + right - end > (row[index - 1]?.end ?? GUTTER)) this.add('text', { ...label, x: x - 8, 'text-anchor': 'end' }, name);
      });
      this.y += BAR + 3;
    }
  }

  finish() {
    const rough = (this.to - this.from) / Math.max(2, (this.right - GUTTER) / 75);
    const step = [1, 2, 5, 10].map(factor => factor * 10 ** Math.floor(Math.log10(rough))).find(step => step >= rough);
    const digits = clamp(9 - Math.floor(Math.log10(step)), 0, 9);
    for (let at = Math.ceil(this.from / step) * step; at <= this.to; at += step) {
      this.root.prepend(this.vertical(at, 'grid'));
      if (this.x(at) < this.right - 24) this.add('text', { x: this.x(at), y: 11, 'text-anchor': 'middle' }, seconds(at, digits));
    }
    this.cursor = this.vertical(this.from, 'cursor');
    for (const [tone, moment] of [['acknowledgement', failure?.acknowledgement], ['violation', failure]]) {
      if (moment && moment.at >= this.from && moment.at <= this.to) this.vertical(moment.at, tone, `${seconds(moment.at)}: ${tone}`);
    }
    this.brush = this.add('rect', { class: 'brush', y: 15, height: this.y - 15 });
    this.root.setAttribute('height', this.y + 1);
  }

  moveCursor(at) {
    fill(this.cursor, { x1: this.x(at), x2: this.x(at) }, []);
  }

  highlight(from, to) {
    fill(this.brush, { x: this.x(from), width: this.x(to) - this.x(from) }, []);
  }
}

function drawLanes(chart, subject) {
  if (run.clients) drawApplication(chart);
  if (subject.membership.length) drawGroup(chart, subject.membership);
  if (subject.metadata.length) {
    chart.lane('Metadata');
    chart.strip('', subject.metadata, ({ text, change: { leader, epoch, isr, replicas } }) => {
      if (!isr) return null;
      const label = `leader ${leader ?? 'none'} e${epoch}, ISR ${isr.join() || 'empty'}`;
      if (text.startsWith('UNCLEAN')) return ['bad', `unclean election: ${label}`, 'unclean election', 'unclean'];
      return leader == null ? ['bad', label, 'no leader'] : ['metadata', `${label} of ${replicas}`, label, `ISR ${isr}`, `${isr}`];
    });
    chart.y += 2;
  }
  for (const { id, states, series } of subject.nodes) {
    chart.lane(`Node ${id}`);
    chart.strip('', states, processLook);
    if (series.length) chart.strip(subject.partition === METADATA_LOG ? 'quorum' : 'replica', states, state => replicaLook(state, id));
    chart.faults(id, 'faults');
    chart.y += 2;
  }
  if (!run.clients) drawClientFaults(chart, 'Clients');
}

function drawClientFaults(chart, name) {
  if (!faults.some(fault => fault.node === 0 && fault.until >= chart.from && fault.at <= chart.to)) return;
  chart.lane(name);
  chart.faults(0, '');
}

function drawGroup(chart, membership) {
  chart.lane('Group');
  chart.strip('', membership, ({ change: { state, epoch } }) =>
    [{ Stable: 'up', Empty: 'idle', Dead: 'down' }[state] ?? 'metadata', epoch == null ? state : `${state}, epoch ${epoch}`, state]);
  const membersOf = event => Object.values(event.change.members);
  for (const client of distinct(membership.flatMap(membersOf).map(member => member.client))) {
    chart.strip(client, membership, event => {
      const members = membersOf(event).filter(member => member.client === client);
      const assigned = members.flatMap(member => member.assigned);
      if (assigned.length) return ['follower', assigned.join(', '), counted(assigned.length, 'partition'), `${assigned.length}`];
      return members.length ? ['idle', 'member'] : null;
    });
  }
  chart.y += 2;
}

function drawOffsets(chart, subject) {
  const [END, SYNCED, WATERMARK, HEIGHT] = [2, 3, 4, 52];
  const replicas = subject.nodes.filter(node => node.series.length).map(({ series, ...node }) =>
    ({ ...node, visible: series.slice(Math.max(0, sampleIndex(series, chart.from)), sampleIndex(series, chart.to) + 1) }));
  let [low, high] = [Infinity, 1];
  for (const sample of replicas.flatMap(replica => replica.visible)) {
    low = Math.min(low, sample[SYNCED], sample[WATERMARK]);
    high = Math.max(high, sample[END], sample[WATERMARK]);
  }
  low = clamp(low - 1, 0, high - 1);
  const affected = failure?.focus.partition === subject.partition ? failure.focus.offsets?.[0] : undefined;
  for (const { id, states, visible } of replicas) {
    chart.lane(`Node ${id}`);
    const bottom = chart.y + HEIGHT;
    const y = offset => bottom - clamp((offset - low) / (high - low), 0, 1) * (HEIGHT - 2);
    chart.caption(high, chart.y + 8);
    chart.caption(low, bottom);
    if (visible.length) {
      const steps = column => stepPath(visible.map(sample => [Math.round(chart.x(sample[0])), y(sample[column]).toFixed(1)]), chart.right);
      chart.add('path', { class: 'committed', d: `${steps(WATERMARK)}V${bottom}H${Math.round(chart.x(visible[0][0]))}z` });
      for (const [tone, column] of [['watermark', WATERMARK], ['end', END], ['synced', SYNCED]]) chart.add('path', { class: tone, d: steps(column) });
    }
    for (const { from, to, look } of chart.periods(states, state => !state.replica && (state.status === 'down' ? 'down' : 'no open log'))) {
      const [x, width] = [chart.x(from), chart.x(to) - chart.x(from)];
      chart.add('rect', { class: 'outage', x, width, y: chart.y, height: HEIGHT + 1 });
      if (width > look.length * CHARACTER + 8) chart.add('text', { x: x + 5, y: bottom - 5 }, look);
    }
    if (affected >= low && affected < high) {
      // A log holds the record if its end is above this line.
      const level = y(affected + 0.5);
      chart.add('line', { class: 'affected', x1: GUTTER, x2: chart.right, y1: level, y2: level });
      chart.add('text', { class: 'affected', x: GUTTER + 4, y: level + (level < bottom - 16 ? 12 : -4) }, `offset ${affected}`);
    }
    chart.y = bottom + 5;
  }
}

/** A step line up to `right`. Of the points in one pixel column it draws the extremes and the last, so a brief truncation stays visible. */
function stepPath(points, right) {
  const columns = new Map();
  for (const [x, y] of points) {
    const [least, most] = columns.get(x) ?? [y, y];
    columns.set(x, [Math.min(least, y), Math.max(most, y), y]);
  }
  const steps = [...columns].map(([x, [least, most, last]]) => `H${x}V${most}V${least}V${last}`);
  return `M${points[0]}${steps.join('')}H${right}`;
}
