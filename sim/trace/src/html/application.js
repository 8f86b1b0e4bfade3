// The parts that only a report of `trialog chaos` has: the findings, and a lane for each client.

function showFindings(paragraphs, injected) {
  const failures = run.findings.filter(finding => !finding.allowed);
  byId('headline').append({
    passed: 'The application withstood the faults',
    violated: `The run has ${counted(failures.length, 'finding')}`,
    inconclusive: 'The run did too little to count',
  }[run.verdict]);
  byId('promised').querySelector('h2').textContent = 'What was tested';
  paragraphs('promised', run.figures, run.rule, injected, "The seed fixes the faults, but not the application's timing. The replay repeats the cluster's side exactly.");
  for (const finding of run.findings) {
    const button = html('button', {}, 'Show');
    button.onclick = () => goToFinding(finding);
    byId('happened').append(html('div', { class: 'finding' }, button,
      html('p', {}, html('code', {}, finding.kind), finding.allowed ? ' (allowed): ' : ': ', finding.message),
      finding.details.map(([name, text]) => html('p', {}, html('b', {}, name), ' ', text))));
  }
  paragraphs('happened', !run.findings.length && 'No check found a problem.', ...run.lacking.map(reason => `Not tested: ${reason}.`));
}

function goToFinding({ partition, at }) {
  if (partitions.includes(partition)) setSubject(partition, '', 'changes');
  setTime(at);
}

function drawClient(chart, { name, activity }) {
  const tones = { reads: 'follower', writes: 'leader', errors: 'bad' };
  chart.lane(name);
  // Client ids are too long for the gutter.
  chart.y += BAR;
  chart.strip('', activity, ({ label }) => label && [tones[label] ?? 'idle', label]);
  chart.y += 2;
}
