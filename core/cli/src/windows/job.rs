//! Wraps a Windows job object, which groups a process with all of its descendants, like a Unix process group.
//!
//! The job has the kill-on-close limit. If quorlock exits or is killed, Windows closes the handle and kills the job, so
//! the command cannot continue after its lock is no longer renewed.

use std::io;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::os::windows::process::CommandExt;
use std::process::{Child, Command};

use windows_sys::Win32::Foundation::{HANDLE, INVALID_HANDLE_VALUE};
use windows_sys::Win32::System::Diagnostics::ToolHelp::{
    CreateToolhelp32Snapshot, TH32CS_SNAPTHREAD, THREADENTRY32, Thread32First, Thread32Next,
};
use windows_sys::Win32::System::JobObjects::{
    AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
    JOBOBJECT_BASIC_ACCOUNTING_INFORMATION, JOBOBJECT_EXTENDED_LIMIT_INFORMATION,
    JobObjectBasicAccountingInformation, JobObjectExtendedLimitInformation,
    QueryInformationJobObject, SetInformationJobObject, TerminateJobObject,
};
use windows_sys::Win32::System::Threading::{
    CREATE_SUSPENDED, OpenThread, ResumeThread, THREAD_SUSPEND_RESUME,
};

use crate::exit;

/// A job object. Dropping it kills its processes, unless [`Job::detach`] was called.
pub(crate) struct Job(OwnedHandle);

impl Job {
    /// Spawns `command` in a new job. The process is suspended until it is in the job, so no descendant can escape.
    pub(crate) fn start(command: &mut Command) -> io::Result<(Child, Job)> {
        let job = Job::new()?;
        let mut child = command.creation_flags(CREATE_SUSPENDED).spawn()?;
        if let Err(error) = job.assign(&child).and_then(|()| resume(child.id())) {
            // The process is still suspended and has not run any code.
            let _ = child.kill();
            return Err(error);
        }
        Ok((child, job))
    }

    fn new() -> io::Result<Job> {
        // SAFETY: both arguments may be null. A non-null result is a new handle with no other owner.
        let job = unsafe {
            let handle = CreateJobObjectW(std::ptr::null(), std::ptr::null());
            if handle.is_null() {
                return Err(io::Error::last_os_error());
            }
            Job(OwnedHandle::from_raw_handle(handle))
        };
        job.set_limits(JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)?;
        Ok(job)
    }

    /// Returns true if the job has any active process.
    pub(crate) fn is_running(&self) -> bool {
        let mut counts = JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        let size = size_of_val(&counts) as u32;
        // SAFETY: `counts` has the type that this information class requires, and is `size` bytes long.
        let queried = check(unsafe {
            QueryInformationJobObject(
                self.handle(),
                JobObjectBasicAccountingInformation,
                std::ptr::from_mut(&mut counts).cast(),
                size,
                std::ptr::null_mut(),
            )
        });
        queried.is_ok() && counts.ActiveProcesses > 0
    }

    /// Kills all processes of the job. A graceful Ctrl+C would also reach every other program on the console.
    pub(crate) fn terminate(&self) {
        // SAFETY: the handle is an open job handle.
        unsafe { TerminateJobObject(self.handle(), u32::from(exit::LOST)) };
    }

    /// Removes the kill-on-close limit, so that the remaining processes outlive quorlock.
    pub(crate) fn detach(&self) {
        // An empty set of limits is always valid.
        let _ = self.set_limits(0);
    }

    fn set_limits(&self, flags: u32) -> io::Result<()> {
        let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
        limits.BasicLimitInformation.LimitFlags = flags;
        let size = size_of_val(&limits) as u32;
        // SAFETY: `limits` has the type that this information class requires, and is `size` bytes long.
        check(unsafe {
            SetInformationJobObject(
                self.handle(),
                JobObjectExtendedLimitInformation,
                std::ptr::from_ref(&limits).cast(),
                size,
            )
        })
    }

    fn assign(&self, child: &Child) -> io::Result<()> {
        // SAFETY: both handles are open.
        check(unsafe { AssignProcessToJobObject(self.handle(), child.as_raw_handle()) })
    }

    fn handle(&self) -> HANDLE {
        self.0.as_raw_handle()
    }
}

/// Resumes the only thread of a process that was created suspended. The standard library does not expose the thread's
/// handle, so this searches a snapshot of all threads.
fn resume(process: u32) -> io::Result<()> {
    let mut entry = THREADENTRY32 {
        dwSize: size_of::<THREADENTRY32>() as u32,
        ..Default::default()
    };
    // SAFETY: each handle is checked before it is owned or used, and `entry.dwSize` is initialized.
    unsafe {
        let threads = CreateToolhelp32Snapshot(TH32CS_SNAPTHREAD, 0);
        if threads == INVALID_HANDLE_VALUE {
            return Err(io::Error::last_os_error());
        }
        let threads = OwnedHandle::from_raw_handle(threads);
        check(Thread32First(threads.as_raw_handle(), &mut entry))?;
        while entry.th32OwnerProcessID != process {
            check(Thread32Next(threads.as_raw_handle(), &mut entry))?;
        }
        let thread = OpenThread(THREAD_SUSPEND_RESUME, 0, entry.th32ThreadID);
        if thread.is_null() {
            return Err(io::Error::last_os_error());
        }
        let thread = OwnedHandle::from_raw_handle(thread);
        if ResumeThread(thread.as_raw_handle()) == u32::MAX {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Converts the `BOOL` result of a Win32 call, for which zero means failure.
fn check(result: i32) -> io::Result<()> {
    if result == 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
