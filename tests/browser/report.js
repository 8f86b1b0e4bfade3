// Appended to a report by the tests: uses the page through its controls, and leaves the result in an attribute of the body.
(() => {
  const $ = selector => document.querySelector(selector);
  const text = selector => $(selector).textContent;
  const all = selector => [...document.querySelectorAll(selector)];
  const press = (key, target = document.body) => target.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }));
  const set = (selector, value) => {
    $(selector).value = value;
    for (const type of ['input', 'change']) $(selector).dispatchEvent(new Event(type));
  };
  const problems = [];
  const check = (what, holds) => holds || problems.push(what);
  addEventListener('error', error => problems.push(error.message));

  check('replay command', text('#replay').startsWith('trialog sim replay '));
  check('a lane for each node', all('#lanes .name').filter(name => name.textContent.startsWith('Node')).length === 3);
  check('plots', all('#plot path.end').length > 0 && all('#plot path.end').length === all('#plot path.watermark').length);
  check('a leader in the state table', text('#state .nodes').includes('leader'));

  const [clock, axis] = [text('#clock'), text('#plot')];
  press('+');
  check('zoom', text('#plot') !== axis);
  press('0');
  set('#time', 0);
  check('slider at the start', text('#clock') === '0.000000 s' && text('#state').includes('starting'));
  set('#time', 1000);
  check('slider at the end', text('#clock') === clock);

  set('#mode', 'all');
  check('one page of events', all('#events .event').length === 200);
  press('Home', $('#events'));
  press('j');
  press('ArrowDown', $('#events'));
  press('k');
  check('keys', $('[aria-selected=true]') === $('#events').children[1]);
  $('#later').click();
  check('next page', text('#count').startsWith('101 to 300'));
  press('/');
  check('search has the focus', document.activeElement === $('#search'));
  // Every cluster has this message. A quorum that starts with one voter may never have an election.
  set('#search', 'brokerregistration response');
  check('search', all('#events .event').length > 0 && all('#events .event').every(row => row.textContent.includes('BrokerRegistration response')));
  set('#search', 'no such event');
  press('j');
  check('empty search', text('#count') === '0 events');
  set('#search', '');

  for (const select of ['#partition', '#group']) {
    for (const { value } of all(`${select} option`)) {
      set(select, value);
      check(`charts of ${value}`, !/NaN|Infinity|undefined/.test($('main').innerHTML));
      check(`no markup from ${value}`, !$('img') && !window.injected);
      check(`no overflow from ${value}`, document.documentElement.scrollWidth <= innerWidth);
    }
  }
  if (text('#verdict') === 'violated') {
    press('v');
    check('back at the violation', text('#clock') === clock && text('[aria-selected=true]').includes('VIOLATED'));
  }
  check('offline', performance.getEntriesByType('resource').length === 0);
  document.body.dataset.result = problems.join('; ') || 'ok';
})();
