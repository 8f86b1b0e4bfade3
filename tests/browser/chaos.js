// Appended to a report of `trialog chaos` by the tests: checks the view on which it opens.
(() => {
  const text = selector => document.querySelector(selector)?.textContent ?? '';
  const checks = {
    command: text('#headline').startsWith('sh shop.sh has '),
    partition: text('#plot-title') === 'Offsets of orders-2',
    fault: text('#events [aria-selected=true]').includes('lost-response'),
    ids: text('.finding').includes('ids order-'),
    output: text('.finding details[open] pre').includes('<img src=x') && !document.querySelector('img'),
  };
  document.body.dataset.result = Object.keys(checks).filter(name => !checks[name]).join() || 'ok';
})();
