// The view's state, and the controls that change it.

const SPAN_MIN = SECOND / 10000;
/** The part of the axis after the end of the run, which shows the final state. */
const MARGIN = 0.04;
const view = { from: 0, to: 0, at: failure?.at ?? run.end, subject: null };
const charts = new Map([[new Chart(byId('lanes')), drawLanes], [new Chart(byId('plot')), drawOffsets]]);
const list = new EventList(byId('events'));
const slider = byId('time');
const sliderSpan = () => Math.min(view.to, run.end) - view.from;

function drawCharts() {
  for (const [chart, draw] of charts) {
    chart.begin(view);
    draw(chart, view.subject);
    chart.finish();
  }
}

function setWindow(from, span) {
  span = clamp(span, SPAN_MIN, run.end / (1 - MARGIN));
  view.from = clamp(from, 0, run.end - span * (1 - MARGIN));
  view.to = view.from + span;
  drawCharts();
}

function setTime(at, position) {
  const span = view.to - view.from;
  view.at = clamp(at, 0, run.end);
  if (view.at < view.from || view.at > view.to) setWindow(view.at - span / 2, span);
  for (const chart of charts.keys()) chart.moveCursor(view.at);
  slider.value = slider.max * (view.at - view.from) / sliderSpan();
  slider.setAttribute('aria-valuetext', seconds(view.at, 6));
  byId('clock').textContent = seconds(view.at, 6);
  showState(view.subject, view.at);
  list.select(position ?? indexAt(list.events, view.at));
}

function zoomTo(from, span) {
  setWindow(from, span);
  setTime(clamp(view.at, view.from, view.to));
}

function zoomBy(factor) {
  const span = (view.to - view.from) * factor;
  zoomTo(view.at - span / 2, span);
}

function goToEvent(position) {
  position = clamp(position, 0, list.events.length - 1);
  if (list.events.length) setTime(list.events[position].at, position);
}

function filterEvents() {
  list.filter(view.subject, byId('mode').value, byId('search').value.toLowerCase());
  setTime(view.at);
}

function setSubject(partition, group, mode) {
  Object.entries({ partition, group, mode }).forEach(([id, value]) => { byId(id).value = value; });
  view.subject = subjectOf(partition, group);
  byId('plot-title').textContent = `Offsets of ${partition}`;
  setWindow(view.from, view.to - view.from || Infinity);
  filterEvents();
}

/** Shows the time from the acknowledgement or the last two faults up to the violation. */
function showFailure() {
  if (!failure) return;
  view.at = failure.at;
  byId('search').value = '';
  setSubject(failure.focus.partition, failure.focus.group ?? '', 'explanation');
  const causes = [failure.acknowledgement, list.events.at(-20) ?? list.events[0], ...faults.filter(fault => fault.explains).slice(-2)];
  const span = 1.25 * (failure.at - Math.min(...causes.filter(Boolean).map(cause => cause.at)));
  zoomTo(failure.at - span * (1 - MARGIN), span);
}

async function copyCommand() {
  getSelection().selectAllChildren(byId('replay'));
  try {
    await navigator.clipboard.writeText(run.replay);
    byId('copy').textContent = 'Copied';
  } catch {
    byId('copy').textContent = 'Press Ctrl+C';
  }
}

function bindChart(chart) {
  let start = null;
  const range = event => [start, event.clientX].map(x => chart.timeAt(x)).sort((a, b) => a - b);
  const cancel = () => {
    start = null;
    chart.highlight(0, 0);
  };
  chart.root.onpointerdown = event => {
    if (event.button) return;
    start = event.clientX;
    chart.root.setPointerCapture(event.pointerId);
  };
  chart.root.onpointermove = event => {
    if (start != null) chart.highlight(...range(event));
  };
  chart.root.onpointercancel = cancel;
  chart.root.onpointerup = event => {
    if (start == null) return;
    const [from, to] = range(event);
    if (Math.abs(event.clientX - start) < 5) setTime(to);
    else zoomTo(from, to - from);
    cancel();
  };
}

function bindControls() {
  const actions = {
    'previous': () => goToEvent(list.position - (list.events[list.position]?.at < view.at ? 0 : 1)),
    'next': () => goToEvent(list.position + 1),
    'earlier': () => goToEvent(list.first - 1),
    'later': () => goToEvent(list.first + EventList.PAGE),
    'zoom-in': () => zoomBy(1 / 3),
    'zoom-out': () => zoomBy(3),
    'zoom-all': () => zoomTo(0, Infinity),
    'zoom-failure': showFailure,
    'copy': copyCommand,
  };
  const keys = {
    'j': actions.next, 'k': actions.previous, '+': actions['zoom-in'], '=': actions['zoom-in'], '-': actions['zoom-out'],
    '0': actions['zoom-all'], 'v': showFailure, '/': () => byId('search').focus(),
  };
  const listKeys = { ArrowDown: actions.next, ArrowUp: actions.previous, Home: () => goToEvent(0), End: () => goToEvent(Infinity) };
  for (const [id, action] of Object.entries(actions)) byId(id).onclick = action;
  document.onkeydown = event => {
    const action = (event.target === list.root && listKeys[event.key]) || keys[event.key];
    if (!action || event.ctrlKey || event.metaKey || event.altKey || event.target.matches('select, #search')) return;
    event.preventDefault();
    action();
  };
  const mode = () => byId('mode').value.replace('explanation', 'changes');
  byId('partition').onchange = ({ target }) => setSubject(target.value, view.subject.group, mode());
  byId('group').onchange = ({ target }) =>
    setSubject(ofType('group').find(event => event.group === target.value)?.partition ?? view.subject.partition, target.value, mode());
  byId('mode').onchange = byId('search').oninput = filterEvents;
  slider.oninput = () => setTime(Math.min(view.to, Math.ceil(view.from + sliderSpan() * slider.value / slider.max)));
  list.root.onclick = ({ target }) => {
    const row = target.closest('.event');
    if (row) goToEvent(Number(row.dataset.position));
  };
  for (const chart of charts.keys()) bindChart(chart);
  new ResizeObserver(() => {
    drawCharts();
    setTime(view.at, list.position);
  }).observe(document.querySelector('header'));
}

showSummary();
byId('partition').append(...distinct([...partitions, failure?.focus.partition ?? METADATA_LOG]).map(name => new Option(name, name)));
byId('group').append(new Option('none', ''), ...groups.map(name => new Option(name, name)));
byId('group').parentElement.hidden = !groups.length;
bindControls();
if (failure) {
  showFailure();
} else {
  const activity = name => (name.startsWith('__') ? 0 : nodes.reduce((sum, node) => sum + seriesOf(name, node).length, 0));
  byId('zoom-failure').hidden = true;
  byId('mode').options[0].remove();
  setSubject(partitions.reduce((best, name) => (activity(name) > activity(best) ? name : best)), '', 'changes');
  if (run.findings?.length) goToFinding(mainFinding());
}
