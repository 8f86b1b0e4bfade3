// The parts that only a report of `trialog chaos` has: the findings, and the application's lanes.

function showFindings(paragraphs, injected) {
  const failures = run.findings.filter(finding => !finding.allowed);
  const name = run.command ?? 'The application';
  document.title = `${name}: ${document.title}`;
  byId('headline').append({
    passed: `${name} withstood the faults`,
    violated: `${name} has ${counted(failures.length, 'finding')}`,
    inconclusive: `${name} was tested too little`,
  }[run.verdict]);
  const summary = byId('happened').parentElement;
  summary.classList.add('application');
  summary.prepend(byId('happened'));
  const main = mainFinding();
  const others = run.findings.filter(finding => finding !== main);
  byId('happened').append(...(main ? [main, ...others] : []).map(finding => describeFinding(finding, finding === main)));
  paragraphs('happened', !main && 'No check found a problem.', ...run.lacking.map(reason => `Not tested: ${reason}.`));

  const { properties, covered, checked, not_covered: notCovered } = run.coverage;
  const isListed = text => properties.some(property => text.startsWith(property.text));
  const tones = { 'violated': 'violated', 'held': 'held', 'not-exercised': 'open' };
  byId('promised').querySelector('h2').textContent = 'What was tested';
  byId('promised').append(
    html('ul', { class: 'properties' }, Object.keys(tones).flatMap(status => properties.filter(property => property.status === status))
      .map(({ status, text, needs }) => html('li', {}, html('b', { class: tones[status] }, status.replace('-', ' ')), html('span', {}, needs ? `${text}; it needs ${needs}` : text)))),
    html('details', {}, html('summary', {}, 'Faults, records, and what was not covered'), [
      run.figures, injected,
      ...covered.filter(text => !checked.includes(text)).map(text => `Covered: ${text}.`),
      ...notCovered.filter(text => !isListed(text)).map(text => `Not covered: ${text}.`),
      "The seed fixes the faults, but not the application's timing. The replay repeats the cluster's side exactly.",
    ].map(text => html('p', {}, text))));
}

/** The main finding shows the path of its first record and its remedy. All else is folded. */
function describeFinding(finding, isMain) {
  const button = html('button', {}, 'Show');
  button.onclick = () => {
    goToFinding(finding);
    byId('lanes').scrollIntoView({ block: 'center' });
  };
  const lines = wanted => finding.details.filter(([name]) => wanted(name)).map(([name, text]) => html('p', {}, html('b', {}, name), ' ', text));
  const key = finding.path.length ? ['change'] : ['fault', 'evidence', 'change'];
  const path = finding.path.length ? [html('ol', { class: 'path', 'aria-label': 'The path of the first record' }, finding.path.map(({ kind, at_ms: at, text }) =>
    html('li', { 'data-kind': kind }, html('time', {}, at == null ? '' : seconds(at * SECOND / 1000)), html('span', {}, text))))] : [];
  const essentials = [...path, ...lines(name => key.includes(name))];
  const rest = [...lines(name => name !== 'path' && !key.includes(name)), ...(finding.output?.length ? [outputOf(finding)] : [])];
  if (!finding.output) rest.push(html('p', {}, "With --record-payloads, this page also shows the records' ids and the application's output."));
  return html('div', { class: 'finding' }, button,
    html('p', {}, html('code', {}, finding.kind), finding.allowed ? ' (allowed): ' : ': ', finding.message),
    isMain ? essentials : [],
    html('details', {}, html('summary', {}, 'Records, cause and evidence'), isMain ? rest : [...essentials, ...rest]));
}

/** The first finding that fails the run and follows a record, if there is one. */
function mainFinding() {
  const failures = run.findings.filter(finding => !finding.allowed);
  return failures.find(finding => finding.path.length) ?? failures.find(finding => finding.partition) ?? failures[0] ?? run.findings[0];
}

function outputOf(finding) {
  return html('div', {}, html('p', {}, html('b', {}, 'output'), ' of the application at that time'), html('pre', {}, finding.output.join('\n')));
}

/** Shows the partition of its first record, from that record's fault on. */
function goToFinding({ partition, at, fault }) {
  const [start, end] = fault ?? [at, at];
  const from = Math.min(start, at) - 2 * SECOND;
  if (partitions.includes(partition)) setSubject(partition, '', 'changes');
  setWindow(from, Math.max(end, at) + 3 * SECOND - from);
  const position = list.events.findIndex(event => event.at === start && event.type === 'fault');
  setTime(start, position < 0 ? undefined : position);
}

function drawApplication(chart) {
  drawClientFaults(chart, 'Application');
  for (const lane of run.calls) drawCalls(chart, lane);
  for (const client of run.clients) drawClient(chart, client);
}

/** Of the calls that begin in one place it draws the first. Those that have met a fault lie on top. */
function drawCalls(chart, { name, calls }) {
  chart.lane(name);
  chart.y += BAR;
  const visible = calls.filter(({ from, to }) => to >= chart.from && from <= chart.to);
  let free = 0;
  for (const { from, to, label, text } of visible.filter(call => !call.isHit)) {
    if (chart.x(from) < free) continue;
    chart.bar(from, to, ['leader', text, label ?? '']);
    free = chart.x(from) + 3;
  }
  for (const { from, to, label, text } of visible.filter(call => call.isHit)) chart.bar(from, to, ['bad', text, label ?? '']);
  chart.y += BAR + 5;
}

function drawClient(chart, { name, activity }) {
  const tones = { reads: 'follower', writes: 'leader', errors: 'bad' };
  chart.lane(name);
  // Client ids are too long for the gutter.
  chart.y += BAR;
  chart.strip('', activity, ({ label }) => label && [tones[label] ?? 'idle', label]);
  chart.y += 2;
}
