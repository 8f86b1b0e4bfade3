// Appended to a report of `trialog chaos` by the tests: checks the view on which it opens.
(() => {
  const text = selector => document.querySelector(selector)?.textContent ?? '';
  const lanes = [...document.querySelectorAll('#lanes .name')].map(lane => lane.textContent);
  const checks = {
    command: text('#headline').startsWith('sh shop.sh has '),
    partition: text('#plot-title') === 'Offsets of orders-2',
    fault: text('#events [aria-selected=true]').includes('lost-response'),
    path: text('.path').includes('lost-response') && text('.path li:last-child').includes('has it again'),
    property: text('.properties li').startsWith('violatedretries'),
    lanes: lanes.includes('Node 1') && !/^(Group|Metadata|Node)/.test(lanes[0]),
    folded: !document.querySelector('header details[open]'),
    ids: text('.finding').includes('ids order-'),
    output: text('.finding details pre').includes('<img src=x') && !document.querySelector('img'),
  };
  document.body.dataset.result = Object.keys(checks).filter(name => !checks[name]).join() || 'ok';
})();
