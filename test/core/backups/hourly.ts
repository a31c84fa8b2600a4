import type { ScheduleRecord } from '../../../core/backups/schedule.ts';

export const hourly: ScheduleRecord = {
  version: 1,
  name: 'main',
  cron: '0 * * * *',
  store: 'nas',
  keep: {},
  by: 'anna',
  at: '2026-11-01T00:00:00.000Z',
};
