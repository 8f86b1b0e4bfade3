// The parts that only a report of `trialog chaos` has: the findings, and a lane for each client.

function showFindings(paragraphs, injected) {
  const failures = run.findings.filter(finding => !finding.allowed);
  const name = run.command ?? 'The application';
  document.title = `${name}: ${document.title}`;
  byId('headline').append({
    passed: `${name} withstood the faults`,
    violated: `${name} has ${counted(failures.length, 'finding')}`,
    inconclusive: `${name} was tested too little`,
  }[run.verdict]);
  byId('promised').querySelector('h2').textContent = 'What was tested';
  paragraphs('promised', run.figures, run.rule, injected,
    ...run.coverage.covered.map(text => `Covered: ${text}.`), ...run.coverage.not_covered.map(text => `Not covered: ${text}.`),
    "The seed fixes the faults, but not the application's timing. The replay repeats the cluster's side exactly.");
  for (const finding of run.findings) {
    const button = html('button', {}, 'Show');
    button.onclick = () => {
      goToFinding(finding);
      byId('lanes').scrollIntoView({ block: 'center' });
    };
    byId('happened').append(html('div', { class: 'finding' }, button,
      html('p', {}, html('code', {}, finding.kind), finding.allowed ? ' (allowed): ' : ': ', finding.message),
      finding.details.map(([name, text]) => html('p', {}, html('b', {}, name), ' ', text)),
      finding.output?.length ? outputOf(finding) : []));
  }
  if (run.findings.some(finding => !finding.output)) paragraphs('happened', "With --record-payloads, this page also shows the records' ids and the application's output.");
  paragraphs('happened', !run.findings.length && 'No check found a problem.', ...run.lacking.map(reason => `Not tested: ${reason}.`));
}

/** The first finding that fails the run and has records, if there is one. */
function mainFinding() {
  const failures = run.findings.filter(finding => !finding.allowed);
  return failures.find(finding => finding.partition) ?? failures[0] ?? run.findings[0];
}

function outputOf(finding) {
  const details = html('details', {}, html('summary', {}, "The application's output at that time"), html('pre', {}, finding.output.join('\n')));
  details.open = finding === mainFinding();
  return details;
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

function drawClient(chart, { name, activity }) {
  const tones = { reads: 'follower', writes: 'leader', errors: 'bad' };
  chart.lane(name);
  // Client ids are too long for the gutter.
  chart.y += BAR;
  chart.strip('', activity, ({ label }) => label && [tones[label] ?? 'idle', label]);
  chart.y += 2;
}
